# SPDX-License-Identifier: Apache-2.0
"""Derives a host's DNS routes from its service's, without the sites that lack the host's certificate. Pure.

The plan holds only the facts. The routes are derived last, so they also follow a DNS node's own checks.

Invariant: a route loses a site only to a site that the service's own route has in rotation. The rule
therefore empties no answer, and overrides neither residency, a drain nor a wait for failback.
"""

from collections.abc import Iterator, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.ids import ClusterName, DnsName
from gtm.model.plan import CertificateGap, Exclusion, Route, ServicePlan, SourceKind, Target
from gtm.model.reason import HEALTHY_FALLBACK_REASONS, NO_HEALTHY_CLUSTER_REASONS, Because, Reason

_LIMITED_SHARE_REASONS = frozenset({Reason.RAMPING, Reason.DRAINING, Reason.IMPAIRED, Reason.COMPARING})


def plan_of_host(service: ServicePlan, host: DnsName) -> ServicePlan:
    """Return the plan by which DNS answers for a host. It is `service` itself if no site lacks anything."""
    gap = service.certificate_gaps.get(host) if service.certificate_gaps else None
    if gap is None:
        return service
    routes = tuple(
        _without_lacking(route, host, gap) if route.source.kind is SourceKind.CLIENTS else route
        for route in service.routes
    )
    return replace(service, routes=routes, certificate_gaps=UNSET)


def omissions(service: ServicePlan) -> Iterator[tuple[DnsName, ClusterName, Because]]:
    """Yield each host and site that DNS omits for some clients, as a target or as a standby."""
    for host in service.certificate_gaps or ():
        reasons = {
            entry.cluster: entry.because
            for route in plan_of_host(service, host).client_routes()
            for entry in route.excluded
            if entry.because.reason is Reason.NO_CERTIFICATE
        }
        yield from ((host, cluster, reasons[cluster]) for cluster in sorted(reasons))


def _without_lacking(route: Route, host: DnsName, gap: CertificateGap) -> Route:
    listed = (*route.weights, *(fallback.cluster for fallback in route.fallbacks))
    omitted = [cluster for cluster in listed if cluster in gap.lacking]
    receivers = _receivers(route, host, gap) if omitted and route.outcome is None else []
    if not receivers:
        return route
    moved = sum(weight for cluster, weight in route.weights.items() if cluster in gap.lacking)
    targets = {target.cluster: target for target in route.targets if target.cluster not in gap.lacking}
    targets |= {target.cluster: target for target in _with_more_weight(receivers, moved) if target.weight}
    exclusions = (
        Exclusion(cluster=cluster, because=Because(Reason.NO_CERTIFICATE, {"cluster": cluster, "host": host}))
        for cluster in omitted
    )
    return replace(
        route,
        targets=tuple(sorted(targets.values(), key=lambda target: (-target.weight, target.cluster))),
        fallbacks=tuple(each for each in route.fallbacks if each.cluster not in (*omitted, *targets)),
        excluded=tuple(sorted((*route.excluded, *exclusions), key=lambda entry: entry.cluster)),
    )


def _receivers(route: Route, host: DnsName, gap: CertificateGap) -> list[Target]:
    """Prefer the targets with a full share, then the first standby, and then targets that ramp or drain."""
    targets = [
        target
        for target in route.targets
        if target.cluster in gap.having and target.because.reason not in NO_HEALTHY_CLUSTER_REASONS
    ]
    if full := [target for target in targets if target.because.reason not in _LIMITED_SHARE_REASONS]:
        return full
    for fallback in route.fallbacks:
        if fallback.cluster in gap.having and fallback.because.reason in HEALTHY_FALLBACK_REASONS:
            because = Because(Reason.HAS_CERTIFICATE, {"cluster": fallback.cluster, "host": host})
            return [Target(cluster=fallback.cluster, weight=0, because=because)]
    return targets


def _with_more_weight(targets: Sequence[Target], moved: int) -> list[Target]:
    """Divide `moved` in proportion to the weights. The first target gets the remainder."""
    total = sum(target.weight for target in targets) or 1
    parts = [moved * target.weight // total for target in targets]
    parts[0] += moved - sum(parts)
    return [replace(each, weight=each.weight + part) for each, part in zip(targets, parts, strict=True)]
