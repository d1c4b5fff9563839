# SPDX-License-Identifier: Apache-2.0
"""Finds the tokens that an application does not get, or that a policy does not trust. Pure."""

from collections.abc import Iterator

from gtm.model.gateway_tokens import ISSUER_CLAIM, with_own_claims, without_service_claims
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    All,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.model.workload_identity import replace_checks
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.authorization import (
    by_target,
    ingress_gateway_security,
    jwt_issuers_of,
    security_of,
    selects_ingress_gateway,
)
from gtm.policy.translate.document_set import DocumentSet


def find_removed_tokens(resources: DocumentSet) -> Iterator[ClosedAccess]:
    for resource, services in by_target(resources.request_authentications).subjects_by_item(
        resources.proxied
    ):
        for index, issuer in enumerate(jwt_issuers_of(resource)):
            if services and not issuer.forward_token:
                names = ", ".join(sorted(str(service.service) for service in services))
                yield ClosedAccess(
                    cause="removed-token",
                    resource=resource,
                    field_path=f"spec.jwtRules[{index}].forwardOriginalToken",
                    message=f"no endpoint of {names}, local or remote, gets the tokens of {issuer.issuer}",
                    fix="set forwardOriginalToken: true if the application reads the token",
                    services=(),  # Only the application can reject these calls.
                )


def find_gateway_claims(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the policies that rely on a token crossing between the ingress gateway and a service."""
    yield from _in_service_policies(resources)
    yield from _in_gateway_policies(resources)


def _in_service_policies(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the policies whose verdict would depend on a token that only the ingress gateway validates."""
    at_gateway = list(filter(selects_ingress_gateway, resources.request_authentications))
    if not at_gateway:
        return
    authentications = by_target(resources.request_authentications)
    for policy, services in by_target(resources.policies).subjects_by_item(resources.proxied):
        untrusted = set()
        for service in (port for selected in services for port in selected.by_port()):
            gateway = ingress_gateway_security(service, (), at_gateway)
            written = security_of(service, [policy], authentications.of(service))
            enforced = with_own_claims(written, gateway)
            pairs = zip(
                (*written.deny, *(written.allow or ())),
                (*enforced.deny, *(enforced.allow or ())),
                strict=True,
            )
            untrusted |= {
                (service.service, issuer.issuer)
                for before, after in pairs
                for issuer in gateway.jwt_issuers
                if _for_issuer(before.condition, issuer.issuer) != _for_issuer(after.condition, issuer.issuer)
            }
        if untrusted:
            issuers = ", ".join(sorted({issuer for _, issuer in untrusted}))
            yield ClosedAccess(
                cause="gateway-claims",
                resource=policy,
                field_path="spec.rules",
                message=f"a client with a token of {issuers} counts as a client without a token, "
                "because only the ingress gateway's RequestAuthentication lists that issuer",
                fix="add the issuer to the service's RequestAuthentication, "
                "or name the service's own issuer in the rule's requestPrincipals",
                services=tuple(sorted({service for service, _ in untrusted})),
            )


def _in_gateway_policies(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the ingress gateway policies that would admit a token which only a service validates."""
    authentications = by_target(resources.request_authentications)
    at_gateway = list(filter(selects_ingress_gateway, resources.request_authentications))
    for policy in filter(selects_ingress_gateway, resources.policies):
        untrusted = set()
        for service in (port for each in resources.proxied for port in each.by_port()):
            own = security_of(service, (), authentications.of(service))
            if not own.jwt_issuers or not service.spec.ports[0].is_http:
                continue
            written = _without_denying_claims(ingress_gateway_security(service, [policy], at_gateway))
            before, after = written.admission, without_service_claims(written, own).admission
            untrusted |= {
                (service.service, issuer.issuer)
                for issuer in own.jwt_issuers
                if _for_issuer(before, issuer.issuer) != _for_issuer(after, issuer.issuer)
            }
        if untrusted:
            issuers = ", ".join(sorted({issuer for _, issuer in untrusted}))
            yield ClosedAccess(
                cause="service-claims",
                resource=policy,
                field_path="spec.rules",
                message=f"a token of {issuers} admits no external client, "
                "because no RequestAuthentication for the ingress gateway lists that issuer",
                fix="list the issuer in a RequestAuthentication for the ingress gateway, with "
                "forwardOriginalToken: true, or name the gateway's own issuer in requestPrincipals",
                services=tuple(sorted({service for service, _ in untrusted})),
            )


def _without_denying_claims(security: ServiceSecurity) -> ServiceSecurity:
    """Drop the checks of claims that can only deny a client, because they apply to every token."""
    return replace_checks(
        security,
        lambda check, helps: check if helps or check.attribute is not RequestAttribute.CLAIM else NEVER,
    )


def _for_issuer(condition: AccessCondition, issuer: str) -> AccessCondition:
    """Simplify a condition for the tokens of one issuer."""
    if isinstance(condition, Not):
        return negate_condition(_for_issuer(condition.condition, issuer))
    if not isinstance(condition, AttributeMatch):
        combine = all_of_conditions if isinstance(condition, All) else any_of_conditions
        return combine(_for_issuer(operand, issuer) for operand in condition.conditions)
    if condition.attribute is not RequestAttribute.CLAIM or condition.header_or_claim_path != ISSUER_CLAIM:
        return condition
    value = condition.match_value
    matches = {"exact": issuer == value, "prefix": issuer.startswith(value), "suffix": issuer.endswith(value)}
    return ALWAYS if matches.get(condition.match_type, True) else NEVER
