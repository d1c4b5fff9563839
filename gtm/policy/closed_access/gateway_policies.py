# SPDX-License-Identifier: Apache-2.0
"""Finds the ingress gateway policies that deny callers of public TCP and TLS ports. Pure."""

from collections.abc import Iterator

from gtm.model.caller_checks import for_external
from gtm.model.security import ALWAYS
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.authorization import selects_ingress_gateway
from gtm.policy.translate.authorization_tcp import ingress_gateway_connection_security
from gtm.policy.translate.document_set import DocumentSet


def find_restricted_connections(resources: DocumentSet) -> Iterator[ClosedAccess]:
    policies = [
        policy
        for policy in resources.policies
        if policy.action in {"ALLOW", "DENY"} and selects_ingress_gateway(policy)
    ]
    if not policies:
        return
    public_ports = translate_all_routes(resources).public_ports
    ports = [
        port
        for service in resources.proxied
        for port in service.by_port()
        if not port.spec.ports[0].is_http and port.spec.ports[0].port in public_ports.get(service.service, ())
    ]
    allowing = [policy for policy in policies if policy.action == "ALLOW"]
    for policy in policies:
        # ALLOW policies add up, but each DENY policy decides alone.
        deciding = allowing if policy.action == "ALLOW" else [policy]
        restricted = [
            port
            for port in ports
            if for_external(ingress_gateway_connection_security(port, deciding)).admission != ALWAYS
        ]
        if not restricted:
            continue
        services = tuple(sorted({port.service for port in restricted}))
        numbers = ", ".join(
            f'"{number}"' for number in sorted({port.spec.ports[0].port for port in restricted})
        )
        exemption = (
            f"add a rule with only `to.operation.ports: [{numbers}]`"
            if policy.action == "ALLOW"
            else f"add `to.operation.notPorts: [{numbers}]` to each rule"
        )
        yield ClosedAccess(
            cause="gateway-connections",
            resource=policy,
            field_path="spec.rules",
            message="an ingress gateway policy applies to public TCP and TLS ports too, so it denies callers "
            f"of {', '.join(map(str, services))}. An ALLOW rule with HTTP fields admits no connection, and "
            "a DENY rule ignores those fields",
            fix=f"to keep those ports open, {exemption}; to restrict them, accept this finding",
            services=services,
        )
