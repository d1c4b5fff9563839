# SPDX-License-Identifier: Apache-2.0
"""Decides which workloads may connect to a TCP or TLS port whose policies need an identity (ADR 0037).

Gateways have a filter chain for each caller, so the callers must be known in advance. A caller is the path of
a SPIFFE ID, such as `/ns/shop/sa/orders`. Its trust domain is that of its first gateway.
"""

import re
from dataclasses import dataclass, replace
from functools import lru_cache

from gtm.model.caller_checks import at_gateway
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    RequestAttribute,
    ServiceSecurity,
    any_of_conditions,
)
from gtm.model.workload_identity import (
    CLUSTER_LOCAL,
    WorkloadTrust,
    names_gateway,
    needs_workload_identity,
    replace_identity_checks,
)

OTHER_WORKLOADS = ""
"""The caller that represents all workloads that no rule names."""
_ANY_TRUST_DOMAIN = "spiffe://[^/,]+"
"""The start of the expression for an entry of `serviceAccounts`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionAccess:
    """The callers of a port that only workloads with a certificate can reach."""

    callers: tuple[tuple[str, ServiceSecurity], ...] = ()
    """Each caller that may be admitted, with the remaining conditions on its gateway and its address."""
    unsupported_policies: tuple[str, ...] = ()
    """The `namespace/name` of each policy with a condition that gtm cannot evaluate. They close the port."""

    @property
    def named_callers(self) -> tuple[str, ...]:
        return tuple(caller for caller, _ in self.callers if caller != OTHER_WORKLOADS)

    def admitted_at(self, gateway_spiffe_id: str) -> frozenset[str]:
        """Return the callers that this gateway admits from its own cluster.

        Beside a rule that names callers, a rule on addresses alone admits none.
        """
        conditions = {
            caller: _allowed_addresses(security, gateway_spiffe_id) for caller, security in self.callers
        }
        for_others = conditions.get(OTHER_WORKLOADS, NEVER)
        denied = {NEVER, for_others} - {ALWAYS} if self.named_callers else {NEVER}
        return frozenset(caller for caller, condition in conditions.items() if condition not in denied)


@lru_cache(maxsize=1 << 12)
def connection_access(security: ServiceSecurity, trust: WorkloadTrust | None) -> ConnectionAccess | None:
    """Return a port's callers, or None if it needs no identity. A deliberate deny-all has no callers."""
    if trust is None or not trust.enforce or not needs_workload_identity(security):
        return None
    if assume_identity(security, is_favourable=True).admission == NEVER:
        return ConnectionAccess()
    if assume_identity(security, is_favourable=False).admission == ALWAYS:
        # Another policy admits everyone, so the names make no difference.
        everyone = ((OTHER_WORKLOADS, ServiceSecurity(audit=security.audit)),)
        return ConnectionAccess(callers=everyone) if security.strict_mtls else None
    unsupported = [policy.name for policy in security.deny if _named_paths(policy)]
    unsupported += [policy.name for policy in security.allow or () if None in _named_paths(policy)]
    if unsupported:
        return ConnectionAccess(unsupported_policies=tuple(unsupported))
    paths = {path for policy in security.allow or () for path in _named_paths(policy) if path}
    callers = ((path, _for_caller(security, path, trust)) for path in sorted({OTHER_WORKLOADS, *paths}))
    return ConnectionAccess(callers=tuple((path, rest) for path, rest in callers if rest.admission != NEVER))


def assume_identity(security: ServiceSecurity, *, is_favourable: bool) -> ServiceSecurity:
    """Resolve every identity check in the caller's favour, or against the caller."""
    return replace_identity_checks(security, lambda _, helps: ALWAYS if helps == is_favourable else NEVER)


def denies_everyone(security: ServiceSecurity) -> bool:
    return security.admission == NEVER


def _named_paths(policy: AccessPolicy) -> set[str | None]:
    """Return the path in each check of a workload. A check with a wildcard or a negation gives None."""
    paths: set[str | None] = set()

    def record(check: AttributeMatch, is_positive: bool) -> AccessCondition:
        if not names_gateway(check):
            principal = _exact_principal(check) if is_positive else None
            paths.add(principal[1] if principal else None)
        return check

    replace_identity_checks(ServiceSecurity(allow=(policy,)), record)
    return paths


@lru_cache(maxsize=1 << 12)
def _exact_principal(check: AttributeMatch) -> tuple[str, str] | None:
    """Return the trust domain and the path, if the check names exactly one path."""
    if check.match_type == "exact":
        domain, _, path = check.match_value.removeprefix("spiffe://").partition("/")
        return domain, f"/{path}"
    path = check.match_value.removeprefix(_ANY_TRUST_DOMAIN).replace("\\", "")
    # Federation partners cannot open TCP connections, so any trust domain means the fleet's.
    return (CLUSTER_LOCAL, path) if check.match_value == _ANY_TRUST_DOMAIN + re.escape(path) else None


def _for_caller(security: ServiceSecurity, caller: str, trust: WorkloadTrust) -> ServiceSecurity:
    """Turn the checks for this caller into checks of its gateway's trust domain, and fail the others."""
    aliases = dict(trust.trust_domains_by_alias)

    def bind(check: AttributeMatch, _: bool) -> AccessCondition:
        if names_gateway(check):
            return check
        domain, path = _exact_principal(check) or ("", None)
        if path != caller:
            return NEVER
        if domain == CLUSTER_LOCAL:
            return ALWAYS
        return any_of_conditions(
            AttributeMatch(RequestAttribute.IDENTITY, "regex", re.escape(f"spiffe://{name}/") + "[^,]*")
            for name in dict.fromkeys((domain, *aliases.get(domain, ())))
        )

    return replace(replace_identity_checks(security, bind), strict_mtls=False)


def _allowed_addresses(security: ServiceSecurity, gateway_spiffe_id: str) -> AccessCondition:
    """Return what the ALLOW rules require of the address of a caller that uses this gateway."""
    bound = at_gateway(security, gateway_spiffe_id)
    return NEVER if denies_everyone(bound) else replace(bound, deny=()).admission
