# SPDX-License-Identifier: Apache-2.0
"""Finds the policies whose conditions on the caller deny callers at their first gateway. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import NamedTuple

from gtm.model.caller_checks import (
    ADDRESSES,
    at_gateway,
    for_egress,
    for_external,
    is_any_identity,
    is_own_header,
    may_match_gateway,
)
from gtm.model.connection_access import connection_access
from gtm.model.document import AuthorizationPolicy, GlobalService
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    All,
    AnyOf,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
)
from gtm.model.syntax.re2 import matches_whole
from gtm.model.workload_identity import WorkloadTrust, checks_of, names_gateway, replace_checks
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.authorization_tcp import connection_security
from gtm.policy.translate.document_set import DocumentSet


class _Closure(NamedTuple):
    cause: str
    message: str
    fix: str


_NAME_GATEWAYS = "admit each calling cluster with `principals: [TRUST_DOMAIN/gtm/gateway/CLUSTER]`"
_WORKLOADS = _Closure(
    "caller-identity",
    "without a WorkloadIdentity, no caller has a workload's identity, so this policy also denies the "
    "callers in the service's own cluster",
    f"apply a WorkloadIdentity without enforce and give the callers certificates, or {_NAME_GATEWAYS}",
)
_ADDRESSES = _Closure(
    "caller-address",
    "address rules apply to each caller's own address in every cluster, so they also deny local callers, "
    "and a range of gateways admits no caller",
    f"{_NAME_GATEWAYS}, or list the callers' ranges beside the gateways' and accept this finding",
)
_OWN_GATEWAY = _Closure(
    "caller-gateway",
    "conditions on gateways and on gtm's headers also deny callers that are served in their own cluster",
    f"{_NAME_GATEWAYS}, including the service's own",
)
_CLIENTS = _Closure(
    "client-gateway",
    "a rule against a gateway also denies the external clients that arrive at that gateway",
    "limit the rule to the service's internal hosts with to.operation.hosts",
)


def find_caller_rules(resources: DocumentSet) -> Iterator[ClosedAccess]:
    if not resources.policies:
        return
    index, trust = by_target(resources.policies), resources.trust
    gateways = {
        f"spiffe://{cluster.spec.trust_domain}/gtm/gateway/{name}": name
        for name, cluster in resources.clusters.items()
        if cluster.spec.trust_domain
    }
    found: dict[tuple[str, _Closure], tuple[AuthorizationPolicy, dict[ServiceKey, None]]] = {}
    local_clusters = defaultdict[tuple[str, _Closure], set[ClusterName | None]](set)
    sources = cache(lambda: _route_sources(resources))
    for service in resources.proxied:
        policies = [policy for policy in index.of(service) if policy.action in {"ALLOW", "DENY"}]
        for port in service.by_port() if policies else ():
            # A denied call counts under the service that the caller dialled.
            dialled = dict.fromkeys([service.service, *sources().get(service.service, ())])
            for policy in policies:
                for closure, clusters in _closures(
                    port, policy, policies, trust, gateways, is_routed=len(dialled) > 1
                ):
                    found.setdefault((str(policy.key), closure), (policy, {}))[1].update(dialled)
                    local_clusters[str(policy.key), closure].update(clusters)
    for key, (policy, services) in found.items():
        (cause, message, fix), local = key[1], local_clusters[key]
        yield ClosedAccess(
            cause=cause,
            resource=policy,
            field_path="spec.rules",
            message=message,
            fix=fix,
            services=tuple(services),
            local_clusters=frozenset(() if None in local else filter(None, local)),
        )


def _route_sources(resources: DocumentSet) -> dict[ServiceKey, list[ServiceKey]]:
    """Return the services whose rules route to each service."""
    if not (resources.virtual_services or resources.gateway_routes or resources.connection_routes):
        return {}
    routes = translate_all_routes(resources)
    destinations = [
        *((key, rule.destinations) for (key, _), rules in routes.tcp_routes.items() for rule in rules),
        *(
            (key, rule.destinations)
            for key, groups in routes.http_routes.items()
            for group in groups
            for rule in group.rules
        ),
    ]
    sources: dict[ServiceKey, list[ServiceKey]] = {}
    for source, targets in destinations:
        for target in targets:
            if target.service:
                sources.setdefault(target.service, []).append(source)
    return sources


def _closures(
    port: GlobalService,
    policy: AuthorizationPolicy,
    policies: Sequence[AuthorizationPolicy],
    trust: WorkloadTrust | None,
    gateways: Mapping[str, ClusterName],
    *,
    is_routed: bool,
) -> Iterator[tuple[_Closure, list[ClusterName | None]]]:
    """Compare the first gateway's decision with one that resolves the policy's checks for the caller.

    Each closure comes with the clusters whose own endpoints lose callers, or None for any endpoints.
    """
    is_http = port.spec.ports[0].is_http

    def translate(selected: Sequence[AuthorizationPolicy]) -> ServiceSecurity:
        return security_of(port, selected, ()) if is_http else connection_security(port, selected)

    own = translate([policy])
    # ALLOW policies add up, but each DENY policy decides alone.
    others = translate([other for other in policies if other != policy and other.action == "ALLOW"])
    rest = others.allow or () if own.allow is not None else ()

    def stricter_gateways(
        bind: Callable[[ServiceSecurity], ServiceSecurity], lenient: ServiceSecurity
    ) -> list[str]:
        actual, upper = (
            bind(replace(each, allow=(*each.allow, *rest)) if each.allow else each) for each in (own, lenient)
        )
        # Without Clusters, a policy that names any gateway is taken to name them all.
        named = [check.match_value for check in checks_of(actual) if names_gateway(check)]
        return [
            each for each in gateways or named or [""] if not _implies(_at(upper, each), _at(actual, each))
        ]

    as_written = replace_checks(own.for_clients(), _without_own_header)
    if port.spec.hosts and stricter_gateways(lambda each: _for_public_hosts(each, port), as_written):
        yield _CLIENTS, [None]
    # A public TCP port checks local callers like external ones, unless they come through another port.
    has_local_callers = is_routed or not (port.spec.hosts and port.spec.ports[0].protocol == "TCP")
    needs_identity = not is_http and connection_access(translate(policies), trust) is not None

    def closure_of(check: AttributeMatch) -> _Closure | None:
        if check.attribute in ADDRESSES:
            return _ADDRESSES if check.attribute is RequestAttribute.PEER_ADDRESS or not is_http else None
        if check.attribute is not RequestAttribute.IDENTITY:
            return _OWN_GATEWAY if is_own_header(check) else None
        if trust is not None and (is_http or needs_identity):
            return None
        return _OWN_GATEWAY if may_match_gateway(check) else None if trust else _WORKLOADS

    lenient = replace_checks(
        own, lambda check, helps: (ALWAYS if helps else NEVER) if closure_of(check) else check
    )
    if has_local_callers and (stricter := stricter_gateways(lambda each: for_egress(each, trust), lenient)):
        closures = {check: closure for check in checks_of(own) if (closure := closure_of(check))}
        # Another cluster's ingress listener denies the same callers for a named identity.
        is_local = all(
            each.attribute is RequestAttribute.IDENTITY and not is_any_identity(each) for each in closures
        )
        clusters = [gateways.get(gateway) if is_local else None for gateway in stricter]
        yield from ((closure, clusters) for closure in dict.fromkeys(closures.values()))


def _for_public_hosts(security: ServiceSecurity, service: GlobalService) -> ServiceSecurity:
    """Return the policies for external clients, who cannot call a service's internal hosts."""

    def bind(check: AttributeMatch, _: bool) -> AccessCondition:
        if check.header_or_claim_path != (":authority",) or check.match_type != "regex":
            return check
        matches = partial(matches_whole, check.match_value)
        is_internal = any(map(matches, service.inner_hosts)) and not any(map(matches, service.spec.hosts))
        return NEVER if is_internal else check

    return replace_checks(for_external(security), bind)


def _without_own_header(check: AttributeMatch, _: bool) -> AccessCondition:
    """No client is meant to send gtm's headers."""
    return NEVER if is_own_header(check) else check


def _at(security: ServiceSecurity, gateway: str) -> AccessCondition:
    return at_gateway(security, gateway, has_workload=True).admission


def _implies(narrow: AccessCondition, wide: AccessCondition) -> bool:
    """Return whether every caller that meets one condition clearly meets the other."""
    if narrow == wide:
        return True
    if isinstance(narrow, AnyOf):
        return all(_implies(part, wide) for part in narrow.conditions)
    if isinstance(wide, All):
        return all(_implies(narrow, part) for part in wide.conditions)
    if isinstance(narrow, Not) and isinstance(wide, Not):
        return _implies(wide.condition, narrow.condition)
    if isinstance(wide, AnyOf) and any(_implies(narrow, part) for part in wide.conditions):
        return True
    return isinstance(narrow, All) and any(_implies(part, wide) for part in narrow.conditions)
