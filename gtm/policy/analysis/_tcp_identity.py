# SPDX-License-Identifier: Apache-2.0
"""Reports the callers and routes that security policies exclude from TCP and TLS ports. Pure."""

from collections.abc import Iterator, Mapping

from gtm.model.connection_access import OTHER_WORKLOADS, ConnectionAccess, assume_identity
from gtm.model.document import Document
from gtm.model.security import ALWAYS, NEVER
from gtm.model.traffic import ConnectionRule
from gtm.policy.analysis._lockouts import PortPolicies, ProtectedPort, with_only_rule
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.hosts import HostIndex
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.tcp_route import translate_connection_routes
from gtm.policy.translate.virtual_service_tcp import ServicePortKey, Services, connection_rules


def _precondition(resources: DocumentSet) -> str:
    return "" if resources.trust and resources.trust.enforce else "with enforce: true, "


def check_protected_ports(resources: DocumentSet) -> Iterator[Finding]:
    prefix, policies = _precondition(resources), PortPolicies(resources)
    for port in policies.ports(resources.proxied):
        lockouts = policies.lockouts(port)
        for lockout in lockouts:
            cause = lockout.cause
            message = f"{prefix if cause.needs_enforcement else ''}closes {port}, because {cause.reason}"
            yield finding_on(Severity.WARNING, lockout.policy, lockout.field_path, message, cause.fix)
        if port.access and port.access.callers and not lockouts:
            yield from _check_callers(port, port.access, prefix)
            yield from _check_conditions(port, policies, prefix)


def _check_conditions(port: ProtectedPort, policies: PortPolicies, prefix: str) -> Iterator[Finding]:
    for policy in port.policies:
        for caller in policies.impossible_callers(port, policy):
            message = (
                f"{prefix}the principal with the path {caller} matches no injected pod that could call {port}"
            )
            hint = "write cluster.local/ns/NAMESPACE/sa/ACCOUNT"
            yield finding_on(Severity.WARNING, policy, "spec.rules", message, hint)
        for index, rule in enumerate(policy.spec.rules):
            rest = assume_identity(port.security_of(with_only_rule(policy, rule)), is_favourable=True)
            if any(part.condition not in (ALWAYS, NEVER) for part in (*rest.deny, *(rest.allow or ()))):
                message = (
                    f"{port} checks addresses only between clusters, where it sees the calling gateway's"
                )
                hint = "a failover can change who is admitted; name callers without addresses"
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message, hint)


def _check_callers(port: ProtectedPort, access: ConnectionAccess, prefix: str) -> Iterator[Finding]:
    message = f"{prefix}only pods with an injected sidecar can connect to {port} from inside the fleet"
    yield finding_on(Severity.INFO, port.identity_policy, "spec", message)
    spec = port.service.spec
    # A TLS port has separate chains for external clients, to which STRICT does not apply.
    if spec.hosts and (spec.ports[0].protocol == "TCP" or OTHER_WORKLOADS not in dict(access.callers)):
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
    if not resources.workload_identities:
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
    ports = PortPolicies(resources).ports(resources.proxied)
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
            target = f"{key}:{destination.port.number or services[key].spec.ports[0].port}"
            if target in accesses and not (
                is_public_tls and OTHER_WORKLOADS in dict(accesses[target].callers)
            ):
                message = f"connections from {source} to {target} are dropped, because they carry no identity"
                yield message, f"make {source} STRICT with a PeerAuthentication, or call {target} directly"
