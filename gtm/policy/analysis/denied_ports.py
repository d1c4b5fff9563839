# SPDX-License-Identifier: Apache-2.0
"""Finds the ports of any protocol that AuthorizationPolicies close to every caller, even on purpose. Pure.

Unlike a lockout, such a port need not be a mistake. But no move or recovery can restore its service.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, lru_cache

from gtm.model.caller_checks import for_egress
from gtm.model.connection_access import assume_identity, connection_access, denies_everyone
from gtm.model.document import AuthorizationPolicy, Federation, GlobalService
from gtm.model.ids import ClusterName, Sentence, ServiceName
from gtm.model.security import NEVER, AccessCondition, AttributeMatch, ServiceSecurity
from gtm.model.workload_identity import CLUSTER_LOCAL, read_workload_trust, replace_identity_checks
from gtm.model.world import World
from gtm.policy.analysis.authorization_wildcards import check_wildcard_denies
from gtm.policy.analysis.lockouts import (
    admits_any,
    can_be_pod,
    lockout_warnings,
    served_lockouts,
)
from gtm.policy.analysis.resources_key import ResourcesKey, resources_key
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.authorization_tcp import connection_security

_Denial = tuple[GlobalService, Sentence]
"""A service with only the closed port, and the sentence that names the policies."""


def denied_ports(world: World, services: Iterable[ServiceName], cluster: ClusterName) -> list[Sentence]:
    """Describe the ports that are closed in a cluster, except for those that a lockout already explains."""
    find, found = _denial_finder(resources_key(world)), []
    for name in dict.fromkeys(services):
        for service, description in find(name):
            is_lockout = any(
                lockout.port.service.spec.ports == service.spec.ports and lockout.affects(cluster)
                for lockout in served_lockouts(world, [name])
            )
            if not is_lockout and _enforces_policies(world, service, cluster):
                found.append(description)
    return found


def closed_port_warnings(
    world: World, services: Sequence[ServiceName], target: ClusterName
) -> list[Sentence]:
    """Return the warnings for a move of these services to a cluster."""
    return [*lockout_warnings(world, services), *denied_ports(world, services, target)]


def _enforces_policies(world: World, service: GlobalService, cluster: ClusterName) -> bool:
    """Targets and external load balancers bypass gtm's gateways, but not a server's sidecar."""
    reports, profile = world.services.get(service.service), world.profiles.get(cluster)
    report = reports.get(cluster) if reports else None
    has_targets = any(target.cluster == cluster for target in service.spec.targets or ())
    gateways = profile.gateways if profile else ()
    is_only_external = bool(gateways) and all(gateway.is_foreign for gateway in gateways)
    return bool(report and report.sidecar_ports) or not (has_targets or is_only_external)


@lru_cache(maxsize=2)
def _denial_finder(key: ResourcesKey) -> Callable[[ServiceName], list[_Denial]]:
    world = key.world
    documents = world.documents_of(AuthorizationPolicy)
    policies = by_target(
        [policy for name in sorted(documents) if isinstance(policy := documents[name], AuthorizationPolicy)]
    )
    services = key.services()
    callers = _Callers(world)

    @cache
    def of_service(name: ServiceName) -> list[_Denial]:
        service = services.get(name)
        if service is None or service.spec.mode == "observe" or not service.spec.ports:
            return []
        return list(_denials(service, policies.of(service), callers))

    return of_service


class _Callers:
    """The identities that can exist in the fleet and its federations."""

    def __init__(self, world: World) -> None:
        clusters = [each for each in world.clusters().values() if each.spec.trust_domain]
        self._trust = read_workload_trust(world.workload_identity(), clusters)
        self._gateways = tuple(
            f"spiffe://{each.spec.trust_domain}/gtm/gateway/{each.metadata.name}" for each in clusters
        )
        self._own_domains = {CLUSTER_LOCAL, *(each.spec.trust_domain for each in clusters)}
        self._own_domains.update(dict(self._trust.trust_domains_by_alias) if self._trust else ())
        partners = world.documents_of(Federation).values()
        self._partner_domains = {each.spec.trust_domain for each in partners if isinstance(each, Federation)}

    def are_all_denied(self, service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> bool:
        """Return whether no caller can pass, whatever its identity."""
        port, security = service.spec.ports[0], _security(service, policies)
        if denies_everyone(assume_identity(security, is_favourable=True)):
            return True
        admits_partners = port.is_http and self._partner_domains
        if self._trust is None and not admits_partners and denies_everyone(for_egress(security, None)):
            return True
        if port.is_http:
            return any(check_wildcard_denies(policies))
        access = connection_access(security, self._trust)
        return access is not None and bool(self._gateways) and not admits_any(access, self._gateways)

    def are_all_unknown(self, service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> bool:
        """Return whether only principals that cannot exist would pass."""

        def without_unknown(check: AttributeMatch, _: bool) -> AccessCondition:
            return check if check.match_type != "exact" or self._can_exist(check.match_value) else NEVER

        known = replace_identity_checks(_security(service, policies), without_unknown)
        return denies_everyone(assume_identity(known, is_favourable=True))

    def _can_exist(self, spiffe_id: str) -> bool:
        domain, _, path = spiffe_id.removeprefix("spiffe://").partition("/")
        if domain in self._partner_domains:
            return True
        if path.startswith("gtm/gateway/"):
            return spiffe_id in self._gateways
        return domain in self._own_domains and (not path.startswith("ns/") or can_be_pod(f"/{path}"))


def _security(service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> ServiceSecurity:
    is_http = service.spec.ports[0].is_http
    return security_of(service, policies, ()) if is_http else connection_security(service, policies)


def _denials(
    service: GlobalService, policies: Sequence[AuthorizationPolicy], callers: _Callers
) -> Iterator[_Denial]:
    allowing = [policy for policy in policies if policy.action == "ALLOW"]
    denying = [policy for policy in policies if policy.action == "DENY"]
    for port in service.by_port():
        for closes, extent in (
            (callers.are_all_denied, "to every caller"),
            (callers.are_all_unknown, "to all but principals that cannot exist in this fleet"),
        ):
            if closes(port, [*allowing, *denying]):
                # ALLOW policies add up, so they close a port only together.
                candidates = (allowing, *([*allowing, policy] for policy in denying), [*allowing, *denying])
                closing = next(each for each in candidates if closes(port, each))
                named = [policy for policy in closing if policy.action == "DENY"] or closing
                subject = " and ".join(str(policy.key) for policy in named)
                verb = "closes" if len(named) == 1 else "close"
                yield port, f"{subject} {verb} {service.service}:{port.spec.ports[0].port} {extent}"
                break
