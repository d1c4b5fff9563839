# SPDX-License-Identifier: Apache-2.0
"""Decides what the tokens of an ingress gateway's RequestAuthentication mean to a service. Pure.

In every cluster, such a token is accepted and forwarded, but the service's policies do not see its claims.
Likewise, a token of a service's issuer never helps a client to pass the ingress gateway's policies.
"""

from collections.abc import Iterable
from dataclasses import replace

from gtm.model.security import (
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    RequestAttribute,
    ServiceSecurity,
    any_of_conditions,
    restrict_checks,
)

ISSUER_CLAIM = ("iss",)


def is_from_issuers(issuers: Iterable[str]) -> AccessCondition:
    """Return the condition that the validated token is from one of these issuers."""
    return any_of_conditions(
        AttributeMatch(RequestAttribute.CLAIM, "exact", issuer, ISSUER_CLAIM) for issuer in sorted(issuers)
    )


def with_own_claims(security: ServiceSecurity, gateway_security: ServiceSecurity) -> ServiceSecurity:
    """Return a service's policies for the public listener, which also validates the gateway's tokens."""
    own_issuers = {issuer.issuer for issuer in security.jwt_issuers}
    if not own_issuers or all(issuer.issuer in own_issuers for issuer in gateway_security.jwt_issuers):
        return security
    is_own = is_from_issuers(own_issuers)

    def restrict(policies: tuple[AccessPolicy, ...]) -> tuple[AccessPolicy, ...]:
        return tuple(
            replace(policy, condition=restrict_checks(policy.condition, RequestAttribute.CLAIM, is_own))
            for policy in policies
        )

    allow = None if security.allow is None else restrict(security.allow)
    return replace(security, deny=restrict(security.deny), allow=allow, audit=restrict(security.audit))


def without_service_claims(gateway_security: ServiceSecurity, security: ServiceSecurity) -> ServiceSecurity:
    """Return the ingress gateway's policies as they act if only its own issuers' tokens count."""
    if gateway_security.jwt_issuers or not security.jwt_issuers:
        return with_own_claims(gateway_security, security)
    return gateway_security.without_token_headers(())


def for_service_tokens(gateway_security: ServiceSecurity, security: ServiceSecurity) -> ServiceSecurity:
    """Return the ingress gateway's policies for one service, whose tokens can deny but never admit."""
    restricted = without_service_claims(gateway_security, security)
    return gateway_security if restricted == gateway_security else gateway_security.combined_with(restricted)


def with_gateway_tokens(security: ServiceSecurity, gateway_security: ServiceSecurity) -> ServiceSecurity:
    """Return a service's policies for an ingress listener, which would reject an unknown issuer's token."""
    own_rules = {issuer.provider_name for issuer in security.jwt_issuers}  # One resource can select both.
    forwarded = [
        replace(issuer, is_required=False, payload_header="", header_claim_pairs=())
        for issuer in gateway_security.jwt_issuers
        if own_rules and issuer.forward_token and issuer.provider_name not in own_rules
    ]
    return replace(security, jwt_issuers=(*security.jwt_issuers, *forwarded)) if forwarded else security
