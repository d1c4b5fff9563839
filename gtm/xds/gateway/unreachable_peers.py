# SPDX-License-Identifier: Apache-2.0
"""Finds the peers in load assignments, and marks the unreachable ones as degraded (ADR 0044). Pure.

Envoy uses a degraded endpoint only if no priority has a healthy one, and keeps its connections open.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache

from envoy.config.core.v3.health_check_pb2 import DEGRADED, HEALTHY, UNKNOWN
from envoy.config.endpoint.v3.endpoint_components_pb2 import LocalityLbEndpoints
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.model.ids import ClusterName
from gtm.xds.gateway.localize import LocalizedAssignment
from gtm.xds.resource import ENDPOINT, Resource, make_resource
from gtm.xds.resources.cluster.endpoints import GatewayAddress, endpoint_address
from gtm.xds.resources.listener.internal import peer_label_of
from gtm.xds.resources.names import LOCAL_ZONE

PeerGateways = Mapping[ClusterName, frozenset[GatewayAddress]]


def first_priority_peers(load_assignment: Resource) -> PeerGateways:
    """Return the peers that get traffic under a manager's load assignment, which has no local endpoints."""
    return {
        peer_label_of(group.lb_endpoints[0]): _addresses(group)
        for group in ClusterLoadAssignment.FromString(load_assignment.body).endpoints
        if group.priority == 0 and group.lb_endpoints
    }


def all_peers(load_assignment: Resource) -> PeerGateways:
    """Return the peers of a manager's load assignment, including its fallbacks."""
    peers = {
        peer_label_of(group.lb_endpoints[0]): _addresses(group)
        for group in ClusterLoadAssignment.FromString(load_assignment.body).endpoints
        if group.lb_endpoints
    }
    return {peer: gateways for peer, gateways in peers.items() if peer not in ("", LOCAL_ZONE)}


def avoid_unreachable_peers(
    localized: LocalizedAssignment, unreachable: frozenset[GatewayAddress]
) -> LocalizedAssignment:
    """Mark each peer whose gateways are all `unreachable`, for each service that has another destination."""
    if not unreachable:
        _mark_degraded.cache_clear()
        return localized
    marked = {
        name: _mark_degraded(resource, unreachable) for name, resource in localized.load_assignments.items()
    }
    return replace(localized, load_assignments=marked)


@lru_cache(maxsize=1 << 15)
def _mark_degraded(load_assignment: Resource, unreachable: frozenset[GatewayAddress]) -> Resource:
    message = ClusterLoadAssignment.FromString(load_assignment.body)
    lost_groups, usable_priorities = [], []
    for group in message.endpoints:
        if group.lb_endpoints and _addresses(group) <= unreachable:
            lost_groups.append(group)
        elif _has_healthy_endpoint(group):
            usable_priorities.append(group.priority)
    if not usable_priorities or all(group.priority > min(usable_priorities) for group in lost_groups):
        return load_assignment  # No request would move.
    for group in lost_groups:
        for endpoint in group.lb_endpoints:
            endpoint.health_status = DEGRADED
    return make_resource(ENDPOINT, load_assignment.name, message)


def _has_healthy_endpoint(locality_group: LocalityLbEndpoints) -> bool:
    return any(endpoint.health_status in (UNKNOWN, HEALTHY) for endpoint in locality_group.lb_endpoints)


def _addresses(locality_group: LocalityLbEndpoints) -> frozenset[GatewayAddress]:
    return frozenset(map(endpoint_address, locality_group.lb_endpoints))
