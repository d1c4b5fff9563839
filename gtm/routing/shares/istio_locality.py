# SPDX-License-Identifier: Apache-2.0
"""Istio's locality load balancing at cluster level: localityFailover, failoverPriority and distribute.

Priorities match Istio's loadbalancer package (applyLocalityFailover, applyFailoverPriorities,
applyLocalityWeights) and do not depend on health. Istio accepts either distribute or failover. gtm accepts
both: clusters that distribute omits then become fallbacks in priority order.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import ceil

from msgspec.structs import replace

from gtm.health.fleet import ClusterView
from gtm.model.document import DistributePart, Routing
from gtm.model.document.global_service import Strategy
from gtm.model.locality import Locality, topology_labels
from gtm.policy.costs.distance import TrafficSource
from gtm.routing.eligibility import FallbackTier, RoutingCandidate
from gtm.routing.shares.ranking import exclude_by_policy

NETWORK = "topology.istio.io/network"
CLUSTER = "topology.istio.io/cluster"
REGION = "topology.kubernetes.io/region"
ZONE = "topology.kubernetes.io/zone"
SUB_ZONE = "topology.istio.io/subzone"
LOCALITY_LEVELS = 5
"""The number of locality levels. Istio multiplies a label level by this number."""


@dataclass(frozen=True, slots=True)
class ClusterTopology:
    """The locality and labels of a source or cluster."""

    locality: Locality
    labels: Mapping[str, str] = field(default_factory=dict)


def cluster_topology(
    cluster_name: str | None, locality: Locality, cluster_labels: Mapping[str, str]
) -> ClusterTopology:
    """Return the place of a cluster, or of a client locality if `cluster_name` is None.

    Unknowns get no label.
    """
    return ClusterTopology(locality, topology_labels(locality, cluster_name or "") | dict(cluster_labels))


def locality_level(source: Locality, destination: Locality, failover_region: str | None = None) -> int:
    """Return 0 for the same sub-zone, 1 zone, 2 region, 3 elsewhere, and 4 outside the failover region."""
    if source.region != destination.region:
        return 4 if failover_region is not None and destination.region != failover_region else 3
    if source.zone != destination.zone:
        return 2
    return 1 if source.sub_zone != destination.sub_zone else 0


def label_level(
    failover_priority_labels: Sequence[str],
    source_labels: Mapping[str, str],
    destination_labels: Mapping[str, str],
) -> int:
    """Return 0 if all labels match. The earlier the first mismatching label is, the higher the level.

    A missing label counts as empty. `key=value` compares with that value instead of the source's.
    """
    for index, entry in enumerate(failover_priority_labels):
        key, has_value, value = entry.partition("=")
        if (value if has_value else source_labels.get(key, "")) != destination_labels.get(key, ""):
            return len(failover_priority_labels) - index
    return 0


def istio_priorities(
    routing: Routing, source: ClusterTopology, locality_by_cluster: Mapping[str, ClusterTopology]
) -> dict[str, int]:
    """Return each place's priority as Istio numbers them: consecutively from 0, nearest first.

    Labels take precedence. Localities count only without failoverPriority, or if localityFailover is also
    set. Labels are ignored for a source that has none.
    """
    by_label = bool(routing.failover_priority)
    failover_to = routing.locality_failover.get(source.locality.region)
    levels = {}
    for name, destination in locality_by_cluster.items():
        level = 0
        if by_label and source.labels:
            level = label_level(routing.failover_priority, source.labels, destination.labels)
        if not by_label or routing.locality_failover:
            level = level * LOCALITY_LEVELS + locality_level(
                source.locality, destination.locality, failover_to
            )
        levels[name] = level
    priority_by_level = {level: index for index, level in enumerate(sorted(set(levels.values())))}
    return {name: priority_by_level[level] for name, level in levels.items()}


def matches_locality(locality: Locality, pattern: str) -> bool:
    """Return whether a locality matches `region[/zone[/sub-zone]]`. `*` or a missing part matches all."""
    parts = [*pattern.split("/"), "", ""]
    region, zone, sub_zone = parts[:3]
    return (
        region in ("*", locality.region)
        and zone in ("*", "", locality.zone)
        and sub_zone in ("*", "", locality.sub_zone)
    )


def distribute_weights(
    rules: Iterable[DistributePart],
    source: Locality,
    locality_and_size_by_cluster: Mapping[str, tuple[Locality, int]],
) -> dict[str, int] | None:
    """Return a source's weights by place, or None if no rule matches.

    `locality_and_size_by_cluster` includes endpoint counts.

    Places that match one entry divide its percentage by endpoint count, rounded up as in Istio. A place that
    matches several entries uses the most specific (Istio picks arbitrarily). Unmatched places are omitted.
    """
    rule = next((rule for rule in rules if matches_locality(source, rule.source)), None)
    if rule is None:
        return None
    weights: dict[str, int] = {}
    unmatched = dict(locality_and_size_by_cluster)
    for pattern, percent in sorted(rule.to.items(), key=_most_specific_first):
        matching = {
            name: max(1, count)
            for name, (locality, count) in unmatched.items()
            if matches_locality(locality, pattern)
        }
        total = sum(matching.values())
        weights |= {name: ceil(count * percent / total) for name, count in matching.items()}
        unmatched = {name: destination for name, destination in unmatched.items() if name not in matching}
    return weights


@dataclass(frozen=True, slots=True)
class TieredCandidates:
    """One source's candidates and their tiers. The strategy becomes `weighted` if `distribute` applies."""

    routing: Routing
    candidates: tuple[RoutingCandidate, ...]
    tier_by_cluster: Mapping[str, int]


def apply_istio_locality(
    routing: Routing,
    traffic_source: TrafficSource,
    candidates: Sequence[RoutingCandidate],
    cluster_views: Mapping[str, ClusterView],
    weight_override_clusters: Iterable[str],
) -> TieredCandidates:
    labels = (
        cluster_views[traffic_source.caller_cluster].labels
        if traffic_source.caller_cluster is not None
        else {}
    )
    source = cluster_topology(traffic_source.caller_cluster, traffic_source.locality, labels)
    views = {candidate.cluster: cluster_views[candidate.cluster] for candidate in candidates}
    locality_by_cluster = {
        name: cluster_topology(view.name, view.locality, view.labels) for name, view in views.items()
    }
    tiers = istio_priorities(routing, source, locality_by_cluster)
    ordered = tuple(sorted(candidates, key=lambda candidate: tiers[candidate.cluster]))
    locality_and_size_by_cluster = {
        candidate.cluster: (locality_by_cluster[candidate.cluster].locality, candidate.endpoint_count)
        for candidate in candidates
    }
    weights = distribute_weights(routing.distribute, traffic_source.locality, locality_and_size_by_cluster)
    if weights is None:
        return TieredCandidates(routing, ordered, tiers)
    overridden_clusters = set(weight_override_clusters)
    weighted = tuple(
        candidate
        if candidate.cluster in overridden_clusters
        else replace(candidate, weight=weights.get(candidate.cluster, 0))
        for candidate in ordered
    )
    if not (routing.locality_failover or routing.failover_priority):
        weighted = tuple(
            candidate if candidate.weight > 0 else exclude_by_policy(candidate, "distribute names others")
            for candidate in weighted
        )
    if any(candidate.rank is FallbackTier.ABLE and candidate.weight > 0 for candidate in weighted):
        routing = routing.model_copy(update={"strategy": Strategy.WEIGHTED})
    return TieredCandidates(routing, weighted, tiers)


def _most_specific_first(locality_and_percent: tuple[str, int]) -> tuple[int, int, str]:
    """Sort the most specific pattern first, and `*` after names."""
    pattern = locality_and_percent[0]
    return -len([segment for segment in pattern.split("/") if segment != "*"]), -pattern.count("/"), pattern
