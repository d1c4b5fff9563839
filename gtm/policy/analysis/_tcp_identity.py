# SPDX-License-Identifier: Apache-2.0
"""Reports the callers and routes that security policies unexpectedly exclude or admit on TCP ports. Pure."""

from collections.abc import Iterator, Mapping
from functools import cache

from gtm.model.connection_access import (
    OTHER_WORKLOADS,
    ConnectionAccess,
    assume_identity,
    connection_access,
    denies_everyone,
)
from gtm.model.document import AuthorizationPolicy, Document
from gtm.model.ids import ServiceKey
from gtm.model.security import ALWAYS, NEVER, ServiceSecurity
from gtm.model.traffic import ConnectionRule
from gtm.model.workload_identity import WorkloadTrust
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.analysis.lockouts import PortPolicies, ProtectedPort, with_only_rule
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.hosts import HostIndex
from gtm.policy.translate.authorization import security_of
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.tcp_route import translate_connection_routes
from gtm.policy.translate.virtual_service_tcp import ServicePortKey, Services, connection_rules


def _precondition(resources: DocumentSet) -> str:
    return "" if resources.trust and resources.trust.enforce else "with enforce: true, "


def check_protected_ports(resources: DocumentSet) -> Iterator[Finding]:
    prefix, policies = _precondition(resources), PortPolicies(resources)
    with_http_port = cache(lambda: {each.service for each in resources.proxied if each.has_requests})
    public_ports = cache(lambda: translate_all_routes(resources).public_ports)
    for port in policies.ports(resources.proxied):
        lockouts = policies.lockouts(port)
        for lockout in lockouts:
            cause = lockout.cause
            message = f"{prefix if cause.needs_enforcement else ''}closes {port}, because {cause.reason}"
            yield finding_on(Severity.WARNING, lockout.policy, lockout.field_path, message, cause.fix)
        for lockout in policies.sidecar_lockouts(port):
            message = f"closes {port} at any server with a sidecar, because {lockout.cause.reason}"
            severity = Severity.WARNING if port.access else Severity.INFO
            yield finding_on(severity, lockout.policy, lockout.field_path, message, lockout.cause.fix)
        if port.access and port.access.callers and not lockouts:
            is_public = port.service.spec.ports[0].port in public_ports().get(port.service.service, ())
            yield from _check_callers(port, port.access, prefix, is_public=is_public)
            yield from _check_conditions(port, policies, prefix)
            # check_connection_policies reports the HTTP fields of the other services.
            if port.service.service in with_http_port() and OTHER_WORKLOADS not in dict(port.access.callers):
                yield from _check_http_rules(port, port.access)
        if port.service.spec.bound_to and not lockouts:
            yield from _check_shared_policies(port, prefix)


def _check_http_rules(port: ProtectedPort, access: ConnectionAccess) -> Iterator[Finding]:
    for policy in port.policies:
        for index, rule in enumerate(policy.spec.rules):
            alone = with_only_rule(policy, rule)
            as_http = connection_access(security_of(port.service, [alone], ()), WorkloadTrust(enforce=True))
            names_other_callers = as_http and not set(as_http.named_callers) <= set(access.named_callers)
            if names_other_callers and denies_everyone(port.security_of(alone)):
                message = f"this rule admits nobody to {port}, because it has an HTTP field"
                hint = "limit it to HTTP ports with to.operation.ports, or remove its HTTP fields"
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message, hint)


def _check_shared_policies(port: ProtectedPort, prefix: str) -> Iterator[Finding]:
    """A bound service can bypass a single-writer fence, so only its own policy should admit callers."""
    allowing = [policy for policy in port.policies if policy.spec.action == "ALLOW"]
    own = [policy for policy in allowing if not _is_shared(policy)]
    named = {caller for policy in own for caller in port.access_of(policy).named_callers}
    for policy in filter(_is_shared, allowing) if named else ():
        admits_everyone = assume_identity(port.security_of(policy), is_favourable=False).admits_all_of(
            ServiceSecurity()
        )
        if admits_everyone or not set(port.access_of(policy).named_callers) <= named:
            message = (
                f"{prefix}admits more callers to {port} than {own[0].key}, because ALLOW policies add up"
            )
            hint = "they can reach a standby; limit this policy with a selector or ports"
            yield finding_on(Severity.WARNING, policy, "spec", message, hint)


def _is_shared(policy: AuthorizationPolicy) -> bool:
    spec = policy.spec
    return not (spec.target_ref or spec.target_refs or (spec.selector and spec.selector.match_labels))


def _check_conditions(port: ProtectedPort, policies: PortPolicies, prefix: str) -> Iterator[Finding]:
    for policy in port.policies:
        for caller in policies.impossible_callers(port, policy):
            message = (
                f"{prefix}the principal with the path {caller} matches no injected pod that could call {port}"
            )
            hint = "write cluster.local/ns/NAMESPACE/sa/ACCOUNT"
            yield finding_on(Severity.WARNING, policy, "spec.rules", message, hint)


def _check_callers(
    port: ProtectedPort, access: ConnectionAccess, prefix: str, *, is_public: bool
) -> Iterator[Finding]:
    message = f"{prefix}only pods with an injected sidecar can connect to {port} from inside the fleet"
    yield finding_on(Severity.INFO, port.identity_policy, "spec", message)
    if prefix and OTHER_WORKLOADS not in dict(access.callers):
        message = f"without enforce: true, the named callers cannot reach {port} from other clusters"
        yield finding_on(Severity.WARNING, port.identity_policy, "spec", message)
    spec = port.service.spec
    # A TLS port has separate chains for external clients, to which STRICT does not apply.
    if is_public and (spec.ports[0].protocol == "TCP" or OTHER_WORKLOADS not in dict(access.callers)):
        message = f"{prefix}{port} needs an identity, so it is closed to external clients of {spec.hosts[0]}"
        hint = "exempt the port from the policy, or remove the service's hosts"
        yield finding_on(Severity.WARNING, port.identity_policy, "spec", message, hint)
    for policy in port.policies if access.named_callers else ():
        for index, rule in enumerate(policy.spec.rules):
            allow = assume_identity(port.security_of(with_only_rule(policy, rule)), is_favourable=False).allow
            if allow and allow[0].condition not in (ALWAYS, NEVER):
                message = f"{prefix}addresses alone admit no local caller to {port}, which has named callers"
                hint = "name those callers by principals or serviceAccounts"
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message, hint)


def check_identity_routes(
    resources: DocumentSet, host_index: HostIndex, services: Services
) -> Iterator[Finding]:
    if not (resources.workload_identities or resources.policies):
        return
    routes: list[tuple[Document, Mapping[ServicePortKey, tuple[ConnectionRule, ...]]]] = [
        *((route, connection_rules([route], host_index, services)) for route in resources.virtual_services),
        *(
            (route, translate_connection_routes([route], host_index, services))
            for route in resources.connection_routes
        ),
    ]
    if not any(rules for _, rules in routes):
        return
    prefix = _precondition(resources)
    ports = list(PortPolicies(resources).ports(resources.proxied))
    accesses = {str(port): port.access for port in ports if port.access}
    for route, rules_by_port in routes:
        problems = (
            problem
            for (service, number), rules in rules_by_port.items()
            for rule in rules
            for problem in _route_problems(f"{service}:{number}", rule, accesses, services)
        )
        for message, hint in dict.fromkeys(problems):
            yield finding_on(Severity.WARNING, route, "spec", prefix + message, hint)


def _port_name(service: ServiceKey, port_id: int, services: Services) -> str:
    return f"{service}:{port_id or services[service].spec.ports[0].port}"


def _route_problems(
    source: str, rule: ConnectionRule, accesses: Mapping[str, ConnectionAccess], services: Services
) -> Iterator[tuple[str, str]]:
    if source in accesses:
        if rule.destination_cidrs:
            yield f"destinationSubnets never matches on {source}, which needs an identity", "remove it"
        return
    is_public_tls = bool(rule.server_names) and not rule.on_egress_listener
    for destination in rule.destinations:
        if key := destination.service:
            target = _port_name(key, destination.port.number, services)
            if target in accesses and not (
                is_public_tls and OTHER_WORKLOADS in dict(accesses[target].callers)
            ):
                message = f"connections from {source} to {target} are dropped, because they carry no identity"
                yield message, f"make {source} STRICT with a PeerAuthentication, or call {target} directly"
