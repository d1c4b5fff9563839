# SPDX-License-Identifier: Apache-2.0
"""Reads and replaces the identity conditions of authorization policies (ADR 0037).

A request has up to two identities: the calling workload, and the gateway that it entered the fleet through.
"""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from gtm.model.document import Cluster, WorkloadIdentity
from gtm.model.ids import TrustDomainName
from gtm.model.security import (
    NEVER,
    AccessCondition,
    AccessPolicy,
    All,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)

CLUSTER_LOCAL = "cluster.local"
"""In a policy, this trust domain names the workloads of every cluster in the fleet."""

CheckReplacer = Callable[[AttributeMatch, bool], AccessCondition]
"""Replaces a check. The flag is true if a match helps the caller, and false if it harms."""

_GATEWAY_PATTERN = re.compile(r"^spiffe://[^/]+/gtm/|\*/?(gtm/)?gateway/")


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadTrust:
    """The fleet's WorkloadIdentity settings. Each alias is listed with the trust domains that it names."""

    enforce: bool = False
    trust_domains_by_alias: tuple[tuple[str, tuple[TrustDomainName, ...]], ...] = ()

    def with_aliases(self, check: AttributeMatch) -> AttributeMatch:
        """Widen a check whose trust domain is an alias to the trust domains of that alias."""
        pattern = check.match_value if check.match_type == "regex" else re.escape(check.match_value)
        for alias, domains in self.trust_domains_by_alias:
            if pattern.startswith(head := f"spiffe://{re.escape(alias)}/"):
                alternatives = "|".join(map(re.escape, dict.fromkeys((alias, *domains))))
                text = f"spiffe://(?:{alternatives})/{pattern.removeprefix(head)}"
                return replace(check, match_type="regex", match_value=text)
        return check


def read_workload_trust(
    document: WorkloadIdentity | None, clusters: Iterable[Cluster]
) -> WorkloadTrust | None:
    """Return the settings of a WorkloadIdentity resource, or None without one."""
    if document is None:
        return None
    domains = {cluster.metadata.name: domain for cluster in clusters if (domain := cluster.spec.trust_domain)}
    aliases = {CLUSTER_LOCAL: set(domains.values())}
    for mesh in document.spec.meshes:
        covered = (domain for name, domain in domains.items() if mesh.covers(name))
        aliases.setdefault(mesh.trust_domain, set()).update(covered)
    listed = tuple((alias, tuple(sorted(alias_domains))) for alias, alias_domains in sorted(aliases.items()))
    return WorkloadTrust(enforce=document.spec.enforce, trust_domains_by_alias=listed)


def names_gateway(check: AttributeMatch) -> bool:
    """Return whether an identity check spells out a gateway's ID, unlike `*` or a whole trust domain."""
    return "/sa/" not in check.match_value and _GATEWAY_PATTERN.search(check.match_value) is not None


def replace_identity_checks(security: ServiceSecurity, replace_check: CheckReplacer) -> ServiceSecurity:
    """Return the policies with each identity check replaced by the result of `replace_check`."""
    return replace_checks(
        security,
        lambda check, helps: (
            replace_check(check, helps) if check.attribute is RequestAttribute.IDENTITY else check
        ),
    )


def checks_of(security: ServiceSecurity) -> list[AttributeMatch]:
    """Return every check of the policies."""
    checks: list[AttributeMatch] = []

    def record(check: AttributeMatch, _: bool) -> AccessCondition:
        checks.append(check)
        return check

    replace_checks(security, record)
    return checks


def replace_checks(security: ServiceSecurity, replace_check: CheckReplacer) -> ServiceSecurity:
    """Return the policies with each check replaced by the result of `replace_check`."""

    def bind_all(policies: tuple[AccessPolicy, ...], *, match_allows: bool) -> tuple[AccessPolicy, ...]:
        return tuple(
            AccessPolicy(
                policy.name, _replace_checks(policy.condition, replace_check, match_allows=match_allows)
            )
            for policy in policies
        )

    allow = bind_all(security.allow, match_allows=True) if security.allow is not None else None
    return replace(
        security,
        deny=bind_all(security.deny, match_allows=False),
        allow=allow,
        audit=bind_all(security.audit, match_allows=False),
    )


def _replace_checks(
    condition: AccessCondition, replace_check: CheckReplacer, *, match_allows: bool
) -> AccessCondition:
    if isinstance(condition, AttributeMatch):
        return replace_check(condition, match_allows)
    if isinstance(condition, Not):
        return negate_condition(
            _replace_checks(condition.condition, replace_check, match_allows=not match_allows)
        )
    parts = [
        _replace_checks(operand, replace_check, match_allows=match_allows) for operand in condition.conditions
    ]
    return all_of_conditions(parts) if isinstance(condition, All) else any_of_conditions(parts)


def needs_workload_identity(security: ServiceSecurity) -> bool:
    """Return whether the decision to allow or deny depends on the identity of the calling workload."""
    without_audit = replace(security, audit=())
    gateways_only = replace_identity_checks(
        without_audit, lambda check, _: check if names_gateway(check) else NEVER
    )
    return security.strict_mtls or gateways_only != replace_identity_checks(
        without_audit, lambda check, _: check
    )
