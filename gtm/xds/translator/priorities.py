# SPDX-License-Identifier: Apache-2.0
"""Converts a route in the plan to the priority levels of a load assignment, keeping its shares.

Priority 0 holds the targets, and the best fallbacks get a priority each. If the route omits the local
cluster, it is added last, so that an isolated gateway still serves its local endpoints. Only force-down and
the service's policy remove it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from itertools import islice

from msgspec.structs import replace

from gtm.model.document import Routing
from gtm.model.document.service_routing import MAX_FALLBACKS
from gtm.model.ids import ClusterName
from gtm.model.locality import Locality
from gtm.model.plan import Fallback, Route, RoutingPlan, ServicePlan, Source, SourceKind, Target
from gtm.model.reason import HEALTHY_FALLBACK_REASONS, Because, Reason
from gtm.model.single_active import ActiveCluster
from gtm.xds.resources.cluster.endpoints import (
    FULL_WEIGHT,
    GatewayAddress,
    LocalityEndpoints,
    ShareReason,
    WeightedLocality,
    deduplicate_addresses,
    is_valid_endpoint,
    local_cluster_locality,
    peer_cluster_locality,
    serialise_localities,
)

_FALLBACK = Reason.FALLBACK
_MAX_LEVELS = 120
"""Envoy supports priorities 0 to 128."""
_FIRST_FALLBACKS = 3
"""These are always kept, because a request is retried up to three times."""
_NEVER_SERVES = frozenset({Reason.FORCED_DOWN, Reason.FORBIDDEN, Reason.PLAN_FAILED})
DEFAULT_ROUTING = Routing()

Priorities = Sequence[Sequence[WeightedLocality]]
RegionAndZoneByCluster = Mapping[ClusterName, Locality]
ClusterGateways = tuple[tuple[str, tuple[GatewayAddress, ...]], ...]
GatewaysByCluster = Mapping[ClusterName, ClusterGateways]
PeerEndpointsLookup = Callable[[ClusterName, tuple[str, ...]], LocalityEndpoints | None]
"""Returns a peer with the gateways that serve a service, or None if none has a usable address."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ServicePeers:
    """One service's plan (None if not planned yet) and the gateway addresses of its clusters.

    `locality_by_peer` omits clusters that cannot be authenticated or have no gateway that other clusters can
    address. `has_duplicate_addresses` is true if two peers report the same address.
    """

    service_plan: ServicePlan | None
    locality_by_peer: Mapping[ClusterName, LocalityEndpoints]
    has_duplicate_addresses: bool = False
    routing: Routing = DEFAULT_ROUTING

    @property
    def active(self) -> ActiveCluster:
        """The decision for a single-active service. Without one, all clusters are closed."""
        return (self.service_plan.active if self.service_plan else None) or ActiveCluster()


def resolve_service_peers(
    service_plan: ServicePlan | None,
    trusted_clusters: Collection[ClusterName],
    find_peer: PeerEndpointsLookup,
    routing: Routing = DEFAULT_ROUTING,
) -> ServicePeers:
    """Resolve a service's peers, for all callers. Only `trusted_clusters` can be authenticated."""
    peers = {}
    for name in trusted_clusters:
        cluster_plan = service_plan.clusters.get(name) if service_plan is not None else None
        peer = cluster_plan and find_peer(name, cluster_plan.ingress_gateways)
        if peer:
            peers[name] = peer
    addresses = [peer.addresses for peer in peers.values()]
    has_duplicates = len(frozenset[GatewayAddress]().union(*addresses)) < sum(map(len, addresses))
    return ServicePeers(
        service_plan=service_plan,
        locality_by_peer=peers,
        has_duplicate_addresses=has_duplicates,
        routing=routing,
    )


def serialised_localities(
    service_peers: ServicePeers,
    cluster: ClusterName,
    locality_by_cluster: RegionAndZoneByCluster,
    ineligible_clusters: Collection[ClusterName] = (),
    *,
    keep_all_fallbacks: bool = False,
) -> Sequence[bytes]:
    """Return a service's serialised localities for callers in `cluster`, without unavailable peers."""
    region = locality_by_cluster.get(cluster, Locality()).region
    route = (
        service_peers.service_plan.route(Source(SourceKind.CLUSTER, cluster))
        if service_peers.service_plan
        else None
    )
    reachable = (
        {
            name: peer
            for name, peer in service_peers.locality_by_peer.items()
            if name not in ineligible_clusters
        }
        if ineligible_clusters
        else {**service_peers.locality_by_peer}
    )
    reachable[cluster] = local_cluster_locality(region)
    if not _may_serve_locally(service_peers.routing, route, cluster, region):
        del reachable[cluster]
    if service_peers.routing.single_active:
        reachable = {name: peer for name, peer in reachable.items() if name == service_peers.active.cluster}
    if route is None:
        return serialise_localities(
            [[WeightedLocality(FULL_WEIGHT, reachable[cluster])]] if cluster in reachable else []
        )
    if ineligible_clusters:
        eligible = reachable.keys() - ineligible_clusters
        route = _keep_last_resorts(_replace_ineligible_targets(route, eligible), eligible)
    if not keep_all_fallbacks:
        route = _limit_fallbacks(route, service_peers.routing, cluster, reachable, locality_by_cluster)
    serialised = (
        _priorities_fast_path(route, cluster, reachable)
        if not service_peers.has_duplicate_addresses
        else None
    )
    if serialised is not None:
        return serialised
    levels = _priorities(route, cluster, reachable)
    return serialise_localities(
        deduplicate_addresses(levels) if service_peers.has_duplicate_addresses else levels
    )


def _may_serve_locally(routing: Routing, route: Route | None, cluster: ClusterName, region: str) -> bool:
    """Return whether a gateway may use its own cluster's endpoints.

    The policy is checked here too, because the plan omits a cluster that has not reported the service yet.
    """
    policy = routing.policy
    if policy is not None and (
        policy.forbids(cluster, region) or not policy.residency_allows(region, region)
    ):
        return False
    if routing.order_by_locality and routing.order_omits(region, cluster):
        return False
    exclusions = route.excluded if route is not None else ()
    return not any(
        exclusion.cluster == cluster and exclusion.because.reason in _NEVER_SERVES for exclusion in exclusions
    )


def _limit_fallbacks(
    route: Route,
    routing: Routing,
    cluster: ClusterName,
    reachable_clusters: Collection[ClusterName],
    locality_by_cluster: RegionAndZoneByCluster,
) -> Route:
    """Keep the local cluster and `routing.maxFallbacks` peers, in the plan's order.

    Healthy peers are chosen first, and among them those in the callers' order. After the first few, the best
    peer of each further region is preferred, so that the loss of a region leaves a gateway with fallbacks
    even while no manager can send it others.
    """
    limit = routing.max_fallbacks or MAX_FALLBACKS
    if len(route.fallbacks) <= limit:
        return route
    peers = [
        fallback
        for fallback in route.fallbacks
        if fallback.cluster in reachable_clusters and fallback.cluster != cluster
    ]
    healthy = [peer.cluster for peer in peers if peer.because.reason in HEALTHY_FALLBACK_REASONS]
    order = routing.site_orders.get(locality_by_cluster.get(cluster, Locality()).region, routing.order)
    listed = [name for name in order if name in healthy]
    by_region: dict[str, ClusterName] = {}
    for name in healthy:
        by_region.setdefault(locality_by_cluster[name].region if name in locality_by_cluster else "", name)
    preferred = dict.fromkeys((*listed, *healthy[:_FIRST_FALLBACKS], *by_region.values(), *healthy))
    if len(preferred) < limit:
        preferred |= dict.fromkeys(peer.cluster for peer in peers)
    selected = {cluster, *islice(preferred, limit)}
    return replace(route, fallbacks=tuple([peer for peer in route.fallbacks if peer.cluster in selected]))


def _replace_ineligible_targets(route: Route, clusters_with_endpoints: Collection[ClusterName]) -> Route:
    """Give the first fallback the share of the targets that lack a subset, if only impaired targets have it.

    Otherwise a cluster that keeps a trickle would get all of the subset's traffic.
    """
    remaining = [target for target in route.targets if target.cluster in clusters_with_endpoints]
    if not remaining or any(target.because.reason is not Reason.IMPAIRED for target in remaining):
        return route
    spare_weight = 100 - sum(target.weight for target in remaining)
    replacement = next(
        (
            fallback
            for fallback in route.fallbacks
            if fallback.cluster in clusters_with_endpoints and fallback.because.reason is _FALLBACK
        ),
        None,
    )
    if replacement is None or spare_weight <= 0:
        return route
    because = Because(Reason.SPILL, {"cluster": replacement.cluster})
    return replace(
        route,
        targets=(Target(cluster=replacement.cluster, weight=spare_weight, because=because), *remaining),
        fallbacks=tuple(fallback for fallback in route.fallbacks if fallback is not replacement),
    )


def _keep_last_resorts(route: Route, clusters_with_endpoints: Collection[ClusterName]) -> Route:
    """Fall back to the clusters behind failed links, if no cluster of the route has the subset or port."""
    listed = (*route.weights, *(fallback.cluster for fallback in route.fallbacks))
    if any(name in clusters_with_endpoints for name in listed):
        return route
    last_resorts = (
        Fallback(cluster=entry.cluster, because=Because(Reason.UNREACHABLE_LAST_RESORT, entry.because.values))
        for entry in route.excluded
        if entry.because.reason is Reason.LINK_DOWN
    )
    return replace(route, fallbacks=tuple(last_resorts))


def _priorities_fast_path(
    route: Route, cluster: ClusterName, reachable_clusters: Mapping[ClusterName, LocalityEndpoints]
) -> list[bytes] | None:
    """A fast path for `_priorities`, for routes whose clusters are all reachable and have plain fallbacks.

    Nearly all routes in a large fleet qualify. Return None for the others.
    """
    names = [fallback.cluster for fallback in route.fallbacks if fallback.because.reason is _FALLBACK]
    if not route.targets or len(names) < len(route.fallbacks) or len(names) >= _MAX_LEVELS:
        return None
    targets = [
        (target.cluster, target.weight, ShareReason(target.because.reason.value)) for target in route.targets
    ]
    try:
        groups = [reachable_clusters[name].serialise(0, weight, reason) for name, weight, reason in targets]
        groups += [reachable_clusters[name].as_fallback[rank] for rank, name in enumerate(names, start=1)]
    except KeyError:
        return None
    listed = cluster in names or cluster in [name for name, _, _ in targets]
    if not listed and cluster in reachable_clusters:
        groups.append(
            reachable_clusters[cluster].serialise(
                len(names) + 1, FULL_WEIGHT, _exclusion_reason(route, cluster)
            )
        )
    return groups


def _priorities(
    route: Route, cluster: ClusterName, reachable_clusters: Mapping[ClusterName, LocalityEndpoints]
) -> Priorities:
    local = reachable_clusters.get(cluster)
    targets = [
        WeightedLocality(
            target.weight, reachable_clusters[target.cluster], ShareReason(target.because.reason.value)
        )
        for target in route.targets
        if target.cluster in reachable_clusters
    ]
    levels: list[Sequence[WeightedLocality]] = [targets] if targets else []
    levels += [
        (
            WeightedLocality(
                FULL_WEIGHT,
                reachable_clusters[fallback.cluster],
                _cached_share_reason(fallback.because.reason, rank),
            ),
        )
        for rank, fallback in enumerate(route.fallbacks, start=1)
        if fallback.cluster in reachable_clusters
    ]
    del levels[_MAX_LEVELS:]
    if local is not None and local not in [share.locality for level in levels for share in level]:
        levels.append((WeightedLocality(FULL_WEIGHT, local, _exclusion_reason(route, cluster)),))
    return levels


@lru_cache(maxsize=1 << 10)
def _cached_share_reason(reason: Reason, fallback_rank: int) -> ShareReason:
    """Return a cached `ShareReason`, which all fallbacks of one rank share."""
    return ShareReason(reason.value, fallback_rank)


def gateway_addresses_by_cluster(plan: RoutingPlan) -> GatewaysByCluster:
    """Return each cluster's ingress gateways as (name, addresses), for all services.

    Scoped addresses (`fe80::1%eth0`) are omitted. They are valid on only one machine, and any other Envoy
    would reject the whole resource.
    """
    return {
        name: tuple(
            (
                gateway.name,
                tuple(
                    GatewayAddress(address, gateway.ports.ingress)
                    for address in gateway.addresses
                    if is_valid_endpoint(address, gateway.ports.ingress) and "%" not in address
                ),
            )
            for gateway in sorted(verdict.gateways, key=lambda gateway: gateway.name)
            if gateway.name in verdict.ingress_gateways
        )
        for name, verdict in plan.clusters.items()
    }


def make_peer_lookup(
    locality_by_cluster: RegionAndZoneByCluster, gateway_addresses: GatewaysByCluster
) -> PeerEndpointsLookup:
    """Return a cached peer lookup for one plan. Most of its services use the same gateways."""

    @cache
    def find_peer(cluster: ClusterName, serving_gateways: tuple[str, ...]) -> LocalityEndpoints | None:
        cluster_gateways, locality = (
            gateway_addresses.get(cluster, ()),
            locality_by_cluster.get(cluster) or Locality(),
        )
        gateways = tuple(
            address
            for name, addresses in cluster_gateways
            if name in serving_gateways
            for address in addresses
        )
        return peer_cluster_locality(cluster, locality.region, locality.zone, gateways) if gateways else None

    return find_peer


def _exclusion_reason(route: Route, cluster: ClusterName) -> ShareReason:
    """Return the reason why the plan excludes a cluster, which then gets the lowest priority."""
    return next(
        (
            ShareReason(exclusion.because.reason.value)
            for exclusion in route.excluded
            if exclusion.cluster == cluster
        ),
        ShareReason(),
    )
