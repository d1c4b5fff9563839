# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` for settings that admit more callers than they seem to. Pure."""

from collections.abc import Iterator, Sequence
from functools import cache

from gtm.model.document import AuthorizationPolicy, GlobalService
from gtm.model.security import ALWAYS, NEVER, ServiceSecurity
from gtm.model.workload_identity import names_gateway, replace_identity_checks
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.peer_authentication import is_strict


def open_access(resources: DocumentSet) -> Iterator[Finding]:
    """Reports passthrough, open zones, and DENY policies that anonymous callers avoid."""
    for service in resources.proxied:
        if service.spec.passthrough:
            message = "gateways do not authenticate the connections that they pass through"
            hint = "the endpoints must require client certificates"
            yield finding_on(Severity.INFO, service, "spec.passthrough", message, hint)
    for zone in resources.zones:
        if zone.spec.cluster_hosts and not zone.spec.namespaces:
            message = f"anyone who can export an Ingress can claim an unused name in {zone.spec.origin}"
            yield finding_on(Severity.WARNING, zone, "spec.clusterHosts", message, "set spec.namespaces")
    for publication in resources.publications:
        if publication.spec.cluster_hosts and not publication.spec.namespaces:
            names = "any name without an owner" if publication.spec.adopt else "an unused name"
            message = f"anyone who can export an Ingress can claim {names} in {publication.spec.zone}"
            yield finding_on(
                Severity.WARNING, publication, "spec.clusterHosts", message, "set spec.namespaces"
            )
    # Without a WorkloadIdentity, `security_unfit` already reports that such policies block nobody.
    if resources.workload_identities:
        yield from _check_anonymous_callers(resources)


def _check_anonymous_callers(resources: DocumentSet) -> Iterator[Finding]:
    policy_index = by_target(resources.policies)
    peer_index = by_target(resources.peer_authentications)
    reported = set()
    public_ports = cache(lambda: translate_all_routes(resources).public_ports)
    for service in resources.proxied:
        policies = policy_index.of(service)
        if not any(policy.action == "DENY" for policy in policies):
            continue
        for single_port in service.by_port():
            port = single_port.spec.ports[0]
            needs_certificate = is_strict(service, port.port, peer_index.of(service)) and (
                port.port not in public_ports().get(service.service, ())
            )
            if not port.is_http or needs_certificate or _rejects_anonymous(single_port, policies):
                continue
            for policy in policies:
                if policy.key not in reported and _denies_workloads(security_of(single_port, [policy], ())):
                    reported.add(policy.key)
                    message = f"a caller of {service.service} avoids this policy by sending no certificate"
                    hint = "use ALLOW, or a STRICT PeerAuthentication if the port is not public"
                    yield finding_on(Severity.WARNING, policy, "spec.rules", message, hint)


def _rejects_anonymous(service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> bool:
    """Return whether the policies deny every request of a caller without a certificate."""
    security = replace_identity_checks(
        security_of(service, policies, ()), lambda check, _: check if names_gateway(check) else NEVER
    )
    allows_none = security.allow is not None and all(policy.condition == NEVER for policy in security.allow)
    return allows_none or any(policy.condition == ALWAYS for policy in security.deny)


def _denies_workloads(security: ServiceSecurity) -> bool:
    """Return whether having a workload identity, rather than lacking one, can cause a denial."""
    without_workloads = replace_identity_checks(
        security, lambda check, match_allows: check if match_allows or names_gateway(check) else NEVER
    )
    return without_workloads.deny != replace_identity_checks(security, lambda check, _: check).deny
