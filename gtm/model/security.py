# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation of authorization and JWT authentication policies.

Conditions are kept in simplified form and are independent of both Istio's and Envoy's syntax.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Literal

from gtm.model.ids import HeaderName

HeaderNameAndPrefix = tuple[str, str]
"""The name of a header, and the prefix that precedes the token in its value."""
ClaimName = str
"""The name of a JWT claim."""


class RequestAttribute(Enum):
    """The request attribute that an `AttributeMatch` tests. HEADER and CLAIM use its `header_or_claim_path`.

    PATH excludes the query. NEW_PATH is the path after a route's regex rewrite. WORKLOAD is the verified
    caller's SPIFFE ID, and GATEWAY is the ID of the gateway that evaluates the check. With a header,
    PEER_ADDRESS is the address in that header.
    """

    PATH = auto()
    NEW_PATH = auto()
    HEADER = auto()
    IDENTITY = auto()
    PEER_ADDRESS = auto()
    CLIENT_ADDRESS = auto()
    CLAIM = auto()
    WORKLOAD = auto()
    GATEWAY = auto()


@dataclass(frozen=True, slots=True)
class AttributeMatch:
    """A test of one request attribute. A missing attribute never matches.

    `match_value` is the value, a part of it, an RE2 expression for all of it, or a CIDR for addresses.
    IDENTITY is all URI SANs of the certificate together, so a certificate with two matches neither.
    """

    attribute: RequestAttribute
    match_type: Literal["exact", "prefix", "suffix", "regex", "present"]
    match_value: str = ""
    header_or_claim_path: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class All:
    """Matches if every part matches. Without parts, it always matches."""

    conditions: tuple[AccessCondition, ...] = ()


@dataclass(frozen=True, slots=True)
class AnyOf:
    """Matches if any part matches. Without parts, it never matches."""

    conditions: tuple[AccessCondition, ...] = ()


@dataclass(frozen=True, slots=True)
class Not:
    """Matches if the part does not."""

    condition: AccessCondition


AccessCondition = AttributeMatch | All | AnyOf | Not
ALWAYS = All()
NEVER = AnyOf()


def all_of_conditions(conditions: Iterable[AccessCondition]) -> AccessCondition:
    """Return the simplified conjunction of the parts."""
    return _combine_simplified(All, conditions)


def any_of_conditions(conditions: Iterable[AccessCondition]) -> AccessCondition:
    """Return the simplified disjunction of the parts."""
    return _combine_simplified(AnyOf, conditions)


def _combine_simplified(
    combinator: type[All | AnyOf], conditions: Iterable[AccessCondition]
) -> AccessCondition:
    """Combine parts. An empty part of the same kind is dropped, and one of the other kind is the result."""
    operands = []
    for condition in conditions:
        if isinstance(condition, (AttributeMatch, Not)) or condition.conditions:
            operands.append(condition)
        elif not isinstance(condition, combinator):
            return condition
    return operands[0] if len(operands) == 1 else combinator(tuple(operands))


def negate_condition(condition: AccessCondition) -> AccessCondition:
    """Return the simplified negation of a condition."""
    if condition in (ALWAYS, NEVER):
        return NEVER if condition == ALWAYS else ALWAYS
    return condition.condition if isinstance(condition, Not) else Not(condition)


def restrict_checks(
    condition: AccessCondition, attribute: RequestAttribute, precondition: AccessCondition = NEVER
) -> AccessCondition:
    """Simplify a condition, given that checks of one attribute can match only if `precondition` does."""
    if isinstance(condition, AttributeMatch):
        return all_of_conditions([condition, precondition]) if condition.attribute is attribute else condition
    if isinstance(condition, Not):
        return negate_condition(restrict_checks(condition.condition, attribute, precondition))
    operands = [restrict_checks(operand, attribute, precondition) for operand in condition.conditions]
    return all_of_conditions(operands) if isinstance(condition, All) else any_of_conditions(operands)


def _tests_attribute(condition: AccessCondition, attribute: RequestAttribute) -> bool:
    if isinstance(condition, AttributeMatch):
        return condition.attribute is attribute
    if isinstance(condition, Not):
        return _tests_attribute(condition.condition, attribute)
    return any(_tests_attribute(operand, attribute) for operand in condition.conditions)


def resolve_unknown_checks(
    condition: AccessCondition, is_unknown: Callable[[AttributeMatch], bool], *, favor_overall_match: bool
) -> AccessCondition:
    """Simplify a condition by resolving each unknown check in favour of a match, or against one."""
    if isinstance(condition, AttributeMatch):
        if not is_unknown(condition):
            return condition
        return ALWAYS if favor_overall_match else NEVER
    if isinstance(condition, Not):
        return negate_condition(
            resolve_unknown_checks(
                condition.condition, is_unknown, favor_overall_match=not favor_overall_match
            )
        )
    operands = [
        resolve_unknown_checks(operand, is_unknown, favor_overall_match=favor_overall_match)
        for operand in condition.conditions
    ]
    return all_of_conditions(operands) if isinstance(condition, All) else any_of_conditions(operands)


@dataclass(frozen=True, slots=True)
class AccessPolicy:
    """One authorization policy: the `namespace/name` of its resource, and its condition."""

    name: str
    condition: AccessCondition


@dataclass(frozen=True, slots=True, kw_only=True)
class JwtIssuer:
    """JWT settings for one issuer. Exactly one of the inline JWKS and its URL is set.

    By default, tokens are read from `Authorization: Bearer` and the query parameter `access_token`.
    """

    provider_name: str
    issuer: str
    audiences: tuple[str, ...] = ()
    jwks: str = ""
    jwks_url: str = ""
    timeout_s: float = 5.0
    from_headers: tuple[HeaderNameAndPrefix, ...] = ()
    """The (name, prefix) of each header that may carry the token."""
    from_params: tuple[str, ...] = ()
    from_cookies: tuple[str, ...] = ()
    forward_token: bool = False
    payload_header: str = ""
    header_claim_pairs: tuple[tuple[HeaderName, ClaimName], ...] = ()
    """The (header, claim) pairs that are forwarded to endpoints."""
    space_delimited_claims: tuple[str, ...] = ()
    is_required: bool = False
    """Whether requests without a token are rejected."""
    public_listener_only: bool = False
    """Whether no gateway after the public listener validates the token."""
    sets: tuple[int, ...] = ()
    """If groups of endpoints have different issuers, the numbers of the sets that have this one.
    Each set must accept a request. An issuer without numbers is in all sets."""

    @property
    def header_names(self) -> frozenset[str]:
        """The headers from which the token is read, in lower case."""
        if self.from_headers or self.from_params or self.from_cookies:
            names = [name.lower() for name, _ in self.from_headers]
            if self.from_cookies:
                names.append("cookie")
            return frozenset(names)
        return frozenset({"authorization"})


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSecurity:
    """A service's security policies. `deny` is evaluated before `allow`, and `audit` only counts.

    An `allow` of None admits everything that is not denied. A token that is sent must be valid, and required
    tokens must be present. With strict mutual TLS, local callers must present a certificate.
    """

    deny: tuple[AccessPolicy, ...] = ()
    allow: tuple[AccessPolicy, ...] | None = None
    audit: tuple[AccessPolicy, ...] = ()
    jwt_issuers: tuple[JwtIssuer, ...] = ()
    strict_mtls: bool = False

    @property
    def has_access_policies(self) -> bool:
        """Whether the service has any deny, allow or audit policy."""
        return bool(self.deny or self.audit or self.allow is not None)

    @property
    def has_any_policy(self) -> bool:
        """Whether the service has any authorization policy, or requires tokens or certificates."""
        return self.has_access_policies or bool(self.jwt_issuers) or self.strict_mtls

    @property
    def admission(self) -> AccessCondition:
        """The condition under which the DENY and ALLOW policies admit a caller."""
        denied = any_of_conditions(policy.condition for policy in self.deny)
        allowed = any_of_conditions(policy.condition for policy in self.allow or ())
        return all_of_conditions([negate_condition(denied), ALWAYS if self.allow is None else allowed])

    def admits_all_of(self, already_passed_policies: ServiceSecurity) -> bool:
        """Return whether the policies already passed clearly imply these: they are empty or the same."""

        def requirements(security: ServiceSecurity) -> object:
            allow = (
                [policy.condition for policy in security.allow] if security.allow is not None else [ALWAYS]
            )
            required_issuers = [issuer for issuer in security.jwt_issuers if issuer.is_required]
            deny = {policy.condition for policy in security.deny} - {NEVER}
            return deny, {ALWAYS} if ALWAYS in allow else {*allow}, required_issuers

        return requirements(self) in (requirements(ServiceSecurity()), requirements(already_passed_policies))

    def combined_with(self, other: ServiceSecurity) -> ServiceSecurity:
        """Combine two sets of policies: either can deny, and both must allow."""
        deny = (*self.deny, *other.deny)
        allow = self.allow if self.allow is not None else other.allow
        if self.allow is not None and other.allow is not None:
            names = ", ".join(policy.name for policy in other.allow)
            deny = (
                *deny,
                AccessPolicy(
                    f"not {names}",
                    negate_condition(any_of_conditions(policy.condition for policy in other.allow)),
                ),
            )
        return ServiceSecurity(
            deny=tuple(dict.fromkeys(deny)),
            allow=allow,
            audit=tuple(dict.fromkeys((*self.audit, *other.audit))),
            jwt_issuers=tuple(dict.fromkeys((*self.jwt_issuers, *other.jwt_issuers))),
        )

    def without_token_headers(self, stripped_headers: Collection[str]) -> ServiceSecurity:
        """Return the policies as they act once `stripped_headers` are stripped.

        Tokens in those headers are ignored, and all requests are denied if such a token is required.
        """
        if not self.jwt_issuers:
            return self._with_restricted_checks(RequestAttribute.CLAIM)
        stripped_issuers = {
            issuer.issuer
            for issuer in self.jwt_issuers
            if not issuer.header_names.isdisjoint(stripped_headers)
        }
        remaining_issuers = {issuer.issuer for issuer in self.jwt_issuers} - stripped_issuers
        if not stripped_issuers:
            return self
        from_remaining_issuer = any_of_conditions(
            AttributeMatch(RequestAttribute.CLAIM, "exact", issuer, ("iss",))
            for issuer in sorted(remaining_issuers)
        )
        narrowed = self._with_restricted_checks(RequestAttribute.CLAIM, from_remaining_issuer)
        required = any(
            issuer.is_required and issuer.issuer in stripped_issuers for issuer in self.jwt_issuers
        )
        return replace(narrowed, allow=()) if required else narrowed

    def for_clients(self) -> ServiceSecurity:
        """Return the policies for a listener without client certificates, where Envoy would deny everyone."""
        return self._with_restricted_checks(RequestAttribute.IDENTITY)

    def _with_restricted_checks(
        self, attribute: RequestAttribute, precondition: AccessCondition = NEVER
    ) -> ServiceSecurity:
        if not any(
            _tests_attribute(policy.condition, attribute)
            for policy in (*self.deny, *(self.allow or ()), *self.audit)
        ):
            return self

        def restrict_all(policies: tuple[AccessPolicy, ...]) -> tuple[AccessPolicy, ...]:
            return tuple(
                AccessPolicy(policy.name, restrict_checks(policy.condition, attribute, precondition))
                for policy in policies
            )

        allow = restrict_all(self.allow) if self.allow is not None else None
        return ServiceSecurity(
            deny=restrict_all(self.deny),
            allow=allow,
            audit=restrict_all(self.audit),
            jwt_issuers=self.jwt_issuers,
        )
