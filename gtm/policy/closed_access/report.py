# SPDX-License-Identifier: Apache-2.0
"""Reports the closed access that no resource's author has accepted. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from gtm.model.ids import ClusterName, ServiceKey
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet, GatewayUse

ACCEPT_ANNOTATION = "gtm.internal/accept-closed"
"""Lists the causes whose effect on a resource is intended, separated by commas."""
_CAUSES_WITHOUT_GATEWAYS = frozenset(
    {"unlisted-ports", "residency-gap", "unknown-site", "missing-region", "residency-copy"}
)


def unaccepted_closed_access(resources: DocumentSet) -> Iterator[ClosedAccess]:
    found = unaccepted(find_closed_access(resources))
    return (closed for closed in found if is_in_effect(closed, resources.gateway_use))


def is_in_effect(closed: ClosedAccess, use: GatewayUse) -> bool:
    """Return False if gtm's gateways get none of the calls, so that they deny nobody."""
    is_bypassed = bool(closed.services) and use.bypassing_services.issuperset(closed.services)
    return closed.cause in _CAUSES_WITHOUT_GATEWAYS or (
        use.has_gateways and not is_bypassed and has_local_callers(closed, use.reports)
    )


def has_local_callers(
    closed: ClosedAccess, clusters_by_service: Mapping[ServiceKey, Collection[ClusterName]]
) -> bool:
    """Return False if the closure needs endpoints in certain clusters, and its services run elsewhere."""
    return not closed.local_clusters or any(
        not clusters or not closed.local_clusters.isdisjoint(clusters)
        for clusters in map(clusters_by_service.get, closed.services)
    )


def unaccepted(found: Iterable[ClosedAccess]) -> Iterator[ClosedAccess]:
    for closed in found:
        accepted = closed.resource.metadata.annotations.get(ACCEPT_ANNOTATION, "")
        if closed.cause not in map(str.strip, accepted.split(",")):
            yield closed


def describe_fix(closed: ClosedAccess) -> str:
    """Return the fix, and how to accept the closure instead."""
    return f"{closed.fix}; if this is intended, add the annotation {ACCEPT_ANNOTATION}: {closed.cause}"


def as_finding(closed: ClosedAccess, severity: Severity) -> Finding:
    return finding_on(severity, closed.resource, closed.field_path, closed.message, describe_fix(closed))


def closed_access(resources: DocumentSet) -> Iterator[Finding]:
    """Reports callers that a safe default denies, although the resource seems to admit them."""
    for closed in unaccepted_closed_access(resources):
        yield as_finding(closed, Severity.WARNING)
