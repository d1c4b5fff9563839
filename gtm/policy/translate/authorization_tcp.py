# SPDX-License-Identifier: Apache-2.0
"""Translates AuthorizationPolicies for TCP and TLS ports, where HTTP fields are unavailable. Pure.

As in Istio, an ALLOW rule with an HTTP field matches nothing, and a DENY rule applies without its HTTP
fields.
"""

from collections.abc import Iterator, Sequence

from gtm.model.document import AuthorizationPolicy, GlobalService, RequestAuthentication
from gtm.model.document.istio.security import AccessRulePart
from gtm.model.security import ServiceSecurity
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.authorization import (
    by_target,
    ingress_gateway_security,
    security_of,
)

_NONE: tuple[str, ...] = ()
_HTTP_SOURCE_FIELDS = dict.fromkeys(("request_principals", "not_request_principals"), _NONE)
_HTTP_OPERATION_FIELDS = dict.fromkeys(
    ("hosts", "not_hosts", "methods", "not_methods", "paths", "not_paths"), _NONE
)
"""The HTTP-only fields, each with its unset value."""


def connection_security(service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> ServiceSecurity:
    """Return the authorization rules for a service's connections, in the order of `policies`."""
    return security_of(service, [_for_connections(policy) for policy in policies], ())


def ingress_gateway_connection_security(
    service: GlobalService, policies: Sequence[AuthorizationPolicy]
) -> ServiceSecurity:
    """Return the extra rules for external clients' connections, from the ingress gateway's policies."""
    return ingress_gateway_security(service, [_for_connections(policy) for policy in policies], ())


def _for_connections(policy: AuthorizationPolicy) -> AuthorizationPolicy:
    rules = [(rule, _without_http_fields(rule)) for rule in policy.spec.rules]
    denies = policy.spec.action == "DENY"
    tcp_rules = tuple(after for before, after in rules if denies or after == before)
    return policy.model_copy(update={"spec": policy.spec.model_copy(update={"rules": tcp_rules})})


def _without_http_fields(rule: AccessRulePart) -> AccessRulePart:
    sources = tuple(
        entry.model_copy(update={"source": entry.source.model_copy(update=_HTTP_SOURCE_FIELDS)})
        for entry in rule.source
    )
    operations = tuple(
        entry.model_copy(update={"operation": entry.operation.model_copy(update=_HTTP_OPERATION_FIELDS)})
        for entry in rule.to
    )
    when = tuple(condition for condition in rule.when if not condition.key.startswith("request."))
    return rule.model_copy(update={"source": sources, "to": operations, "when": when})


def check_connection_policies(
    services: Sequence[GlobalService],
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
) -> Iterator[Finding]:
    """Report HTTP-only security settings that apply to a service without an HTTP port."""
    if not (policies or request_authentications):
        return
    policy_index = by_target(policies)
    jwt_index = by_target(request_authentications)
    for service in services:
        protocol = service.spec.ports[0].protocol
        if service.has_requests:
            continue
        for policy in policy_index.of(service):
            for index, rule in enumerate(policy.spec.rules):
                if _without_http_fields(rule) != rule:
                    effect = (
                        "the rule's HTTP fields are ignored, so it denies more"
                        if policy.spec.action == "DENY"
                        else "the rule matches no connection"
                    )
                    message = f"{service.service} uses protocol {protocol}, not HTTP: {effect}"
                    hint = "use only principals, addresses and ports"
                    yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message, hint)
        for document in jwt_index.of(service):
            message = f"{service.service} uses protocol {protocol}, not HTTP, so no JWT is checked"
            yield finding_on(Severity.WARNING, document, "spec", message)
