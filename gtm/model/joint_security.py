# SPDX-License-Identifier: Apache-2.0
"""Joins the policies of several groups of endpoints, for a request that can reach any of them. Pure.

Invariant: the result admits a request only if each group's policies admit it by themselves. One group's ALLOW
rule or issuer never admits a request for another.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from gtm.model.gateway_tokens import is_from_issuers
from gtm.model.security import (
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    JwtIssuer,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
)
from gtm.model.workload_identity import replace_checks

IssuerSet = tuple[JwtIssuer, ...]
"""The issuers of one group of endpoints. A token that is sent must be valid for one of them."""
_NO_SECURITY = ServiceSecurity()


def joint_security(securities: Iterable[ServiceSecurity]) -> ServiceSecurity:
    """Return the policies that admit only the requests that all of `securities` admit."""
    parts = [security for security in dict.fromkeys(securities) if security != _NO_SECURITY]
    if len(parts) <= 1:
        return next(iter(parts), _NO_SECURITY)
    sets = list(dict.fromkeys(each for part in parts for each in issuer_sets(part.jwt_issuers)))
    parts = [_with_own_tokens(part, sets) for part in parts]
    return ServiceSecurity(
        deny=tuple(dict.fromkeys(policy for part in parts for policy in part.deny)),
        allow=_joint_allow([part.allow for part in parts if part.allow is not None]),
        audit=tuple(dict.fromkeys(policy for part in parts for policy in part.audit)),
        jwt_issuers=_numbered_issuers(sets),
        strict_mtls=any(part.strict_mtls for part in parts),
    )


def issuer_sets(issuers: Sequence[JwtIssuer]) -> list[IssuerSet]:
    """Return the sets of issuers that must each accept a request."""
    numbers = sorted({number for issuer in issuers for number in issuer.sets})
    if not numbers:
        return [tuple(issuers)] if issuers else []
    return [
        tuple(replace(issuer, sets=()) for issuer in issuers if number in issuer.sets or not issuer.sets)
        for number in numbers
    ]


def _numbered_issuers(sets: Sequence[IssuerSet]) -> IssuerSet:
    issuers = dict.fromkeys(issuer for each in sets for issuer in each)
    if len(sets) <= 1:
        return tuple(issuers)
    return tuple(
        replace(issuer, sets=tuple(number for number, each in enumerate(sets) if issuer in each))
        for issuer in issuers
    )


def _joint_allow(allow_lists: Sequence[tuple[AccessPolicy, ...]]) -> tuple[AccessPolicy, ...] | None:
    """A list that contains another is redundant. The others become one policy that needs a rule of each."""
    distinct = list({frozenset(policies): policies for policies in allow_lists}.values())
    needed = [each for each in distinct if not any(set(other) < set(each) for other in distinct)]
    if len(needed) <= 1:
        return next(iter(needed), None)
    names = dict.fromkeys(policy.name for policies in needed for policy in policies)
    conditions = (any_of_conditions(policy.condition for policy in policies) for policies in needed)
    return (AccessPolicy(", ".join(names), all_of_conditions(conditions)),)


def _with_own_tokens(security: ServiceSecurity, all_sets: Sequence[IssuerSet]) -> ServiceSecurity:
    """Hide the claims of the tokens that only another group has validated."""
    own = {issuer for each in issuer_sets(security.jwt_issuers) for issuer in each}
    others = {issuer for each in all_sets for issuer in each} - own
    if not others:
        return security
    names = {issuer.issuer for issuer in own}
    # This group also validates a token of its issuer, unless the other group reads it from another place.
    places = {_name_and_places(issuer) for issuer in own}
    doubtful = {issuer.issuer for issuer in others if _name_and_places(issuer) not in places}

    def restrict(check: AttributeMatch, helps: bool) -> AccessCondition:
        if check.attribute is not RequestAttribute.CLAIM:
            return check
        return all_of_conditions([check, is_from_issuers(names - doubtful if helps else names)])

    return replace_checks(security, restrict)


def _name_and_places(issuer: JwtIssuer) -> object:
    return issuer.issuer, issuer.from_headers, issuer.from_params, issuer.from_cookies
