# SPDX-License-Identifier: Apache-2.0
"""Builds the load assignments (EDS) of one cluster's assignment, for the services that changed. Pure."""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache

import msgspec

from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import Source, SourceKind
from gtm.model.reason import Reason
from gtm.model.single_active import ActiveCluster, LeaderCandidate
from gtm.xds.ir.service import Service
from gtm.xds.resource import Resource, UpdatedResources
from gtm.xds.resources import names, session_persistence
from gtm.xds.resources.cluster import endpoints
from gtm.xds.resources.single_active import ActiveDecision, serialise_decision
from gtm.xds.translator.priorities import ServicePeers, serialised_localities
from gtm.xds.translator.public_clusters import has_public_clusters, public_assignments
from gtm.xds.translator.translation_input import TranslationInput

ResourcesByName = Mapping[str, Resource]
_MAX_SHARED_ROUTES = 1024

_shared_load_assignment = lru_cache(maxsize=1 << 12)(endpoints.load_assignment)
"""Clusters with the same route share one resource, so it is hashed, validated and serialised once."""


def load_assignments(
    translation: TranslationInput,
    cluster: ClusterName,
    previous_translation: TranslationInput | None,
    previous_assignments: ResourcesByName,
) -> ResourcesByName:
    """Return the load assignments by Envoy cluster.

    `previous_assignments` came from `previous_translation`, and is returned if current.
    """
    old_peers = previous_translation.service_peers if previous_translation else {}
    dirty = [key for key, peers in translation.service_peers.items() if old_peers.get(key) is not peers]
    changed = changed_load_assignments(translation, cluster, dirty, previous_assignments)
    if previous_translation is not None and previous_translation.catalog is not translation.catalog:
        keys = [*dirty, *(old_peers.keys() - translation.service_peers.keys())]
        if removed := _assignment_names(previous_translation, keys) - _assignment_names(translation, keys):
            return UpdatedResources(
                {name: resource for name, resource in previous_assignments.items() if name not in removed},
                changed,
            )
    return UpdatedResources(previous_assignments, changed) if changed else previous_assignments


def changed_load_assignments(
    translation: TranslationInput,
    cluster: ClusterName,
    services_to_rebuild: Iterable[ServiceKey],
    previous_assignments: ResourcesByName,
) -> dict[str, Resource]:
    """Return the load assignments of these services that differ from those in `previous_assignments`."""
    return {
        resource.name: resource
        for key in services_to_rebuild
        for resource in _service_assignments(translation, cluster, key)
        if previous_assignments.get(resource.name) != resource
    }


def _assignment_names(translation: TranslationInput, keys: Collection[ServiceKey]) -> set[str]:
    """Return the names of these services' Envoy clusters that have load assignments."""
    services = [translation.catalog.services[key] for key in keys if key in translation.service_peers]
    egress_names = {
        cluster.name
        for parts in services
        for cluster in (
            parts.egress_cluster,
            *parts.sticky_session_clusters,
            *(variant.egress_cluster for variant in parts.subset_and_port_parts),
        )
    }
    if public := {key for key in keys if has_public_clusters(translation.catalog, key)}:
        egress_names |= {
            names.public_cluster(name) for name in egress_names if names.service_of(name) in public
        }
    return egress_names


def _service_assignments(
    translation: TranslationInput, cluster: ClusterName, key: ServiceKey
) -> Iterable[Resource]:
    """Return a service's load assignments, with the copies for persistent sessions and public clients."""
    peers, service = translation.service_peers[key], translation.catalog.services[key].service
    assignments = _with_sessions(_shared_assignments(translation, cluster, key), service, peers, cluster)
    if not peers.routing.order_by_locality or not has_public_clusters(translation.catalog, key):
        return assignments
    peers = _for_public_clients(peers, cluster)
    public = _with_sessions(_planned_assignments(translation, cluster, key, peers), service, peers, cluster)
    return (*assignments, *public_assignments(public))


def _for_public_clients(peers: ServicePeers, cluster: ClusterName) -> ServicePeers:
    """Return the peers with the cluster's public route, to which the callers' order does not apply."""
    plan = peers.service_plan
    if plan is None or not plan.public_routes or cluster not in plan.public_routes:
        return peers
    return replace(
        peers,
        service_plan=msgspec.structs.replace(plan, routes=(plan.public_routes[cluster],)),
        routing=peers.routing.model_copy(update={"order_by_locality": None}),
    )


def _with_sessions(
    assignments: Iterable[Resource], service: Service, peers: ServicePeers, cluster: ClusterName
) -> Iterable[Resource]:
    if not service.session_persistence.sessions:
        return assignments
    route = peers.service_plan.route(Source(SourceKind.CLUSTER, cluster)) if peers.service_plan else None
    session_clusters = session_persistence.clusters_keeping_sessions(route)
    return (
        copy
        for assignment in assignments
        for copy in session_persistence.session_assignments(assignment, service, cluster, session_clusters)
    )


def _shared_assignments(
    translation: TranslationInput, cluster: ClusterName, key: ServiceKey
) -> Iterable[Resource]:
    """Return the `_planned_assignments`, which are built once for all clusters with the same route."""
    cache, peers = translation.assignments_by_route, translation.service_peers[key]
    # A change that fills the cache affects many services, and a lookup would seldom succeed.
    route_key = (
        _load_assignment_cache_key(translation, cluster, key) if len(cache) < _MAX_SHARED_ROUTES else None
    )
    if route_key is None:
        return _planned_assignments(translation, cluster, key, peers)
    assignments = cache.get(route_key)
    if assignments is None:
        assignments = cache[route_key] = tuple(_planned_assignments(translation, cluster, key, peers))
    return assignments


def _load_assignment_cache_key(
    translation: TranslationInput, cluster: ClusterName, key: ServiceKey
) -> Hashable | None:
    """Return the inputs that depend on the calling cluster, or None if its route may name the caller."""
    service_plan = translation.service_peers[key].service_plan
    route = service_plan.route(Source(SourceKind.CLUSTER, cluster)) if service_plan else None
    locality = translation.catalog.locality_by_cluster.get(cluster)
    if route is None or locality is None or translation.service_peers[key].routing.single_active:
        return None
    destinations = msgspec.msgpack.encode((route.targets, route.fallbacks, route.excluded))
    if msgspec.msgpack.encode(cluster) in destinations:
        return None
    return key, destinations, locality.region, translation.catalog.forbids(key, cluster)


def _with_unreported_cluster(peers: ServicePeers, cluster: ClusterName) -> ActiveCluster:
    """Keep a cluster's own leader in use while the store lacks its report, as it does after a restore."""
    plan, candidates = peers.service_plan, peers.active.candidates or ()
    if plan is not None and (
        cluster in plan.clusters
        or any(route.outcome and route.outcome.reason is Reason.SWITCHOVER for route in plan.routes)
    ):
        return peers.active
    return msgspec.structs.replace(peers.active, candidates=(*candidates, LeaderCandidate(cluster=cluster)))


def _decision(translation: TranslationInput, key: ServiceKey, cluster: ClusterName) -> Iterator[bytes]:
    """Yield the serialised decision of a single-active service."""
    peers = translation.service_peers[key]
    if mode := peers.routing.single_active:
        may_lead = mode == "leader" and not translation.catalog.forbids(key, cluster)
        yield serialise_decision(
            ActiveDecision(
                active=_with_unreported_cluster(peers, cluster) if may_lead else peers.active,
                is_local=peers.active.cluster == cluster,
                follows_health_check=mode == "healthCheck",
            )
        )


def _planned_assignments(
    translation: TranslationInput, cluster: ClusterName, key: ServiceKey, peers: ServicePeers
) -> Iterator[Resource]:
    """Yield the load assignments of a service, its subsets and its additional ports.

    A cluster that lacks a subset or port gets no share in that load assignment.
    """
    localities, parts = translation.catalog.locality_by_cluster, translation.catalog.services[key]
    all_fallbacks = bool(parts.service.session_persistence.sessions)  # a session may be pinned to any cluster
    all_localities = serialised_localities(peers, cluster, localities, keep_all_fallbacks=all_fallbacks)
    yield _shared_load_assignment(
        names.egress_cluster(key), (*all_localities, *_decision(translation, key, cluster))
    )
    for variant in parts.subset_and_port_parts:
        eligible_localities = (
            serialised_localities(
                peers,
                cluster,
                localities,
                variant.clusters_without_endpoints,
                keep_all_fallbacks=all_fallbacks,
            )
            if variant.clusters_without_endpoints
            else all_localities
        )
        yield _shared_load_assignment(variant.egress_cluster.name, tuple(eligible_localities))
