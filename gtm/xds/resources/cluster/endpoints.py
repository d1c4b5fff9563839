# SPDX-License-Identifier: Apache-2.0
"""Builds ClusterLoadAssignments (EDS) from the plan's priorities and locality weights.

Each address appears once, because Envoy keeps only the first copy. Localities are unique within a priority,
priorities have no gaps, and weights are always set.
"""

from collections.abc import Collection, Sequence
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from envoy.config.core.v3 import address_pb2, base_pb2, health_check_pb2
from envoy.config.endpoint.v3 import endpoint_components_pb2, endpoint_pb2

from gtm.model.ids import ClusterName
from gtm.model.locality import Locality
from gtm.model.reason import Reason
from gtm.model.syntax.ip_prefix import is_address
from gtm.xds.resource import ENDPOINT, Resource, resource_from_bytes
from gtm.xds.resources.cluster.clusters import PEER_LABEL
from gtm.xds.resources.names import LOCAL_ZONE, REASON_METADATA, SIDECAR_LABEL, gateway_host
from gtm.xds.resources.proto import uint32

OVERPROVISIONING = 100_000
"""A locality keeps its full weight while 0.1% of it is healthy, so only the plan shifts traffic."""

FULL_WEIGHT = 100
"""The weight of a locality that is alone at its priority."""

SOCKET_MATCH = "envoy.transport_socket_match"


class EndpointHealth(StrEnum):
    """The health of a local endpoint, as its agent sees it."""

    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    DEGRADED = "degraded"
    DRAINING = "draining"


class GatewayAddress(NamedTuple):
    """One address of a peer's ingress listener."""

    address: str
    port: int


GatewayAddressesOfPeer = tuple[GatewayAddress, ...]


class ShareReason(NamedTuple):
    """The reason for a cluster's share (from gtm.model.reason) and its fallback rank, or 0 if it has none."""

    reason: str = ""
    fallback_rank: int = 0


class LocalityEndpoints:
    """The locality of the local cluster, or of a peer's gateways, in load assignments.

    It is serialised once for each priority and weight, and shared by all services and source clusters.
    """

    __slots__ = ("_message", "_serialised_cache", "addresses", "as_fallback")

    def __init__(
        self,
        message: endpoint_components_pb2.LocalityLbEndpoints,
        addresses: frozenset[GatewayAddress] = frozenset(),
    ) -> None:
        self._message = message
        self._serialised_cache: dict[tuple[int, int, ShareReason], bytes] = {}
        self.addresses = addresses
        self.as_fallback = _SerialisedFallbackCache(self)

    def serialise(self, priority: int, weight: int, reason: ShareReason) -> bytes:
        """Return a serialised partial assignment with this locality at the given priority and weight."""
        serialised = self._serialised_cache.get((priority, weight, reason))
        if serialised is None:
            message = endpoint_pb2.ClusterLoadAssignment()
            group = message.endpoints.add()
            group.CopyFrom(self._message)
            group.priority = priority
            group.load_balancing_weight.value = weight
            # The local cluster has no endpoints yet. The agent copies this metadata to those that it adds.
            for metadata in [endpoint.metadata for endpoint in group.lb_endpoints] or [group.metadata]:
                if reason.reason:
                    _add_reason_metadata(metadata, reason)
            serialised = self._serialised_cache[priority, weight, reason] = message.SerializeToString(
                deterministic=True
            )
        return serialised

    def without(self, excluded_addresses: Collection[GatewayAddress]) -> LocalityEndpoints | None:
        """Return the locality without `excluded_addresses`, or None if no address remains."""
        if self.addresses.isdisjoint(excluded_addresses):
            return self
        remaining = endpoint_components_pb2.LocalityLbEndpoints()
        remaining.CopyFrom(self._message)
        del remaining.lb_endpoints[:]
        remaining.lb_endpoints.extend(
            endpoint
            for endpoint in self._message.lb_endpoints
            if endpoint_address(endpoint) not in excluded_addresses
        )
        addresses = self.addresses.difference(excluded_addresses)
        return LocalityEndpoints(remaining, addresses) if addresses else None


class _SerialisedFallbackCache(dict[int, bytes]):
    """Caches a locality's serialised form as the only fallback at each priority."""

    def __init__(self, locality: LocalityEndpoints) -> None:
        self._locality = locality

    def __missing__(self, fallback_rank: int) -> bytes:
        body = self[fallback_rank] = self._locality.serialise(
            fallback_rank, FULL_WEIGHT, ShareReason(Reason.FALLBACK.value, fallback_rank)
        )
        return body


class WeightedLocality(NamedTuple):
    weight: int
    locality: LocalityEndpoints
    reason: ShareReason = ShareReason()


@lru_cache(maxsize=1 << 12)
def local_cluster_locality(region: str) -> LocalityEndpoints:
    """Return the placeholder for the local cluster. The agent fills in its endpoints."""
    locality = base_pb2.Locality(region=region, zone=LOCAL_ZONE)
    return LocalityEndpoints(endpoint_components_pb2.LocalityLbEndpoints(locality=locality))


@lru_cache(maxsize=1 << 12)
def peer_cluster_locality(
    cluster: ClusterName, region: str, zone: str, gateways: GatewayAddressesOfPeer
) -> LocalityEndpoints:
    """Return a peer's locality, with equal weights for its gateway addresses."""
    addresses = tuple(dict.fromkeys(gateways))
    return LocalityEndpoints(
        endpoint_components_pb2.LocalityLbEndpoints(
            # The sub-zone distinguishes the peer from local endpoints and other peers in the same zone.
            locality=base_pb2.Locality(region=region, zone=zone, sub_zone=f"@{cluster}"),
            lb_endpoints=[_peer_endpoint(cluster, gateway) for gateway in addresses],
        ),
        frozenset(addresses),
    )


def is_valid_endpoint(address: str, port: int) -> bool:
    """Return whether the address and port are valid for an EDS endpoint, which needs an IP address."""
    return is_address(address) and 0 < port < 65536


def load_assignment(envoy_cluster_name: str, load_assignment_fragments: Sequence[bytes]) -> Resource:
    """Build a ClusterLoadAssignment from the result of `serialise_localities`."""
    return resource_from_bytes(
        ENDPOINT,
        envoy_cluster_name,
        (_serialised_cluster_name(envoy_cluster_name), *load_assignment_fragments, _POLICY),
    )


def serialise_localities(localities_by_priority: Sequence[Sequence[WeightedLocality]]) -> list[bytes]:
    """Serialise the localities, skipping empty priorities. Addresses must be unique; see
    `deduplicate_addresses`."""
    groups: list[bytes] = []
    level = 0
    for shares in localities_by_priority:
        previous_count = len(groups)
        for weight, locality, reason in shares:
            if weight > 0:
                groups.append(locality.serialise(level, weight, reason))
        if len(groups) > previous_count:
            level += 1
    return groups


def deduplicate_addresses(
    localities_by_priority: Sequence[Sequence[WeightedLocality]],
) -> list[list[WeightedLocality]]:
    """Remove repeated addresses, which Envoy would ignore, and the localities that this leaves empty."""
    seen: set[GatewayAddress] = set()
    levels = []
    for shares in localities_by_priority:
        level = []
        for share in shares:
            locality = share.locality.without(seen) if share.weight > 0 else None
            if locality is not None:
                seen |= locality.addresses
                level.append(WeightedLocality(share.weight, locality, share.reason))
        levels.append(level)
    return levels


def empty_assignment(envoy_cluster_name: str) -> endpoint_pb2.ClusterLoadAssignment:
    """Build an assignment with gtm's overprovisioning factor and no endpoints."""
    return endpoint_pb2.ClusterLoadAssignment(
        cluster_name=envoy_cluster_name,
        policy=endpoint_pb2.ClusterLoadAssignment.Policy(overprovisioning_factor=uint32(OVERPROVISIONING)),
    )


def local_endpoint(
    address: str,
    port: int,
    health: EndpointHealth,
    share_reason_metadata: base_pb2.Metadata | None = None,
    *,
    has_sidecar: bool = False,
) -> endpoint_components_pb2.LbEndpoint:
    """Build a local endpoint with the agent's health and no active checks."""
    metadata = _socket_match_metadata(LOCAL_ZONE)
    if has_sidecar:
        metadata.filter_metadata[SOCKET_MATCH].fields[SIDECAR_LABEL].bool_value = True
    if share_reason_metadata is not None:
        metadata.MergeFrom(share_reason_metadata)
    return endpoint_components_pb2.LbEndpoint(
        endpoint=endpoint_components_pb2.Endpoint(
            address=socket_address(address, port),
            health_check_config=endpoint_components_pb2.Endpoint.HealthCheckConfig(
                disable_active_health_check=True
            ),
        ),
        health_status=health_check_pb2.HealthStatus.Value(health.upper()),
        metadata=metadata,
        load_balancing_weight=uint32(1),
    )


def real_address(endpoint: endpoint_components_pb2.LbEndpoint) -> str:
    """Return an endpoint's address and port, even if its requests pass through an internal listener."""
    address = endpoint.endpoint.address
    if address.HasField("pipe"):
        return str(address.pipe.path)
    socket = address.socket_address
    return str(address.envoy_internal_address.endpoint_id or f"{socket.address}:{socket.port_value}")


def socket_address(address: str, port: int) -> address_pb2.Address:
    """Build a TCP address. A listener on `::` also accepts IPv4."""
    socket = address_pb2.SocketAddress(address=address, port_value=port, ipv4_compat=address == "::")
    return address_pb2.Address(socket_address=socket)


def locality_message(locality: Locality) -> base_pb2.Locality:
    return base_pb2.Locality(region=locality.region, zone=locality.zone, sub_zone=locality.sub_zone)


@lru_cache(maxsize=1 << 12)
def _serialised_cluster_name(envoy_cluster_name: str) -> bytes:
    body: bytes = endpoint_pb2.ClusterLoadAssignment(cluster_name=envoy_cluster_name).SerializeToString()
    return body


def _peer_endpoint(cluster: ClusterName, gateway: GatewayAddress) -> endpoint_components_pb2.LbEndpoint:
    return endpoint_components_pb2.LbEndpoint(
        endpoint=endpoint_components_pb2.Endpoint(
            address=socket_address(gateway.address, gateway.port), hostname=gateway_host(cluster)
        ),
        metadata=_socket_match_metadata(cluster),
        load_balancing_weight=uint32(1),
    )


def endpoint_address(endpoint: endpoint_components_pb2.LbEndpoint) -> GatewayAddress:
    socket = endpoint.endpoint.address.socket_address
    return GatewayAddress(socket.address, socket.port_value)


def _socket_match_metadata(peer_label_value: str) -> base_pb2.Metadata:
    metadata = base_pb2.Metadata()
    metadata.filter_metadata[SOCKET_MATCH].fields[PEER_LABEL].string_value = peer_label_value
    return metadata


def _add_reason_metadata(metadata: base_pb2.Metadata, share_reason: ShareReason) -> None:
    """Add the routing reason for access logs and spans. Envoy updates it without replacing the endpoint."""
    if share_reason.reason:
        metadata.filter_metadata[REASON_METADATA].fields["reason"].string_value = share_reason.reason
    if share_reason.fallback_rank:
        metadata.filter_metadata[REASON_METADATA].fields["fallback"].number_value = share_reason.fallback_rank


_POLICY = empty_assignment("").SerializeToString(deterministic=True)
"""The serialised policy that ends every assignment."""
