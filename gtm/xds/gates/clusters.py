# SPDX-License-Identifier: Apache-2.0
"""Rewrites the Envoy clusters and the endpoints of one single-active service, so that they use its gates."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.health_check_pb2 import UNHEALTHY
from envoy.config.endpoint.v3.endpoint_components_pb2 import LbEndpoint
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.model.ids import ServiceKey
from gtm.xds.gates.demotion import demotion_hop
from gtm.xds.gates.direct import direct_hop, fits_direct_hop
from gtm.xds.gates.gate import UNAVAILABLE_LISTENER, Gate, exit_resources, through_internal_listener
from gtm.xds.internal_hops import GATED_METADATA
from gtm.xds.resource import CLUSTER, ENDPOINT, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS, PEER_LABEL, outlast_stalls
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH, empty_assignment, socket_address
from gtm.xds.resources.http_filters.adaptive_concurrency import limiter_resources
from gtm.xds.resources.listener import internal
from gtm.xds.resources.single_active import forwarded_tcp_name
from gtm.xds.resources.tls.transport_socket import peer_upstream_socket


@dataclass(frozen=True, slots=True, kw_only=True)
class GatedCluster:
    """An Envoy cluster, and the load assignments that supply its local endpoints and its peers."""

    name: str
    local_gate: Gate
    local_source: str
    peer_source: str
    is_http: bool
    uses_consistent_hash: bool
    fits_direct_hop: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class GatedService:
    """A service's rewritten clusters, with its gates and the other resources that they need."""

    clusters: tuple[GatedCluster, ...]
    gates: tuple[Gate, ...]
    resources: tuple[Resource, ...]
    ungated_stat_names: frozenset[str]
    """The statistics that still count the connections from before the service became single-active."""


@lru_cache(maxsize=1 << 10)
def gate_service(service: ServiceKey, originals: tuple[Resource, ...], *, is_remote: bool) -> GatedService:
    """Rewrite all Envoy clusters of a service. `is_remote` says whether a peer is active."""
    messages = {resource.name: Cluster.FromString(resource.body) for resource in originals}
    ungated = frozenset(cluster.alt_stat_name or name for name, cluster in messages.items())
    labels = {
        match.match.fields[PEER_LABEL].string_value
        for cluster in messages.values()
        for match in cluster.transport_socket_matches
    }
    peers = sorted(labels - {names.LOCAL_ZONE})
    resources = list(exit_resources(service, list(messages.values()), is_remote=is_remote))
    clusters = []
    for name, original in messages.items():
        has_limiter = (
            names.CONCURRENCY_METADATA in original.metadata.filter_metadata
            and names.local_cluster_for(name) in messages
        )
        if has_limiter and names.is_local_cluster(name):
            resources += limiter_resources(original)
        local_gate = Gate(service, names.LOCAL_ZONE, names.limiter_listener(name) if has_limiter else "")
        for cluster, peer_source in _with_tcp_forwarding(original, messages, peers):
            clusters.append(
                GatedCluster(
                    name=cluster.name,
                    local_gate=local_gate,
                    local_source=name,
                    peer_source=peer_source,
                    is_http=HTTP_OPTIONS in cluster.typed_extension_protocol_options,
                    uses_consistent_hash=cluster.lb_policy in (Cluster.RING_HASH, Cluster.MAGLEV),
                    fits_direct_hop=fits_direct_hop(cluster),
                )
            )
            resources.append(_rewrite_cluster(cluster))
    gates = {cluster.local_gate for cluster in clusters} | {Gate(service, peer) for peer in peers}
    return GatedService(
        clusters=tuple(clusters),
        gates=tuple(sorted(gates)),
        resources=tuple(resources),
        ungated_stat_names=ungated,
    )


def _with_tcp_forwarding(
    cluster: Cluster, cluster_names: Collection[str], peers: list[str]
) -> Iterator[tuple[Cluster, str]]:
    """Yield the cluster with its `peer_source`.

    A local TCP cluster forwards late arrivals under another SNI. That SNI selects a copy without peers.
    """
    sni = cluster.name.partition("|")[0]
    if not sni.endswith(names.TCP_DOMAIN):
        yield cluster, cluster.name
        return
    last_hop = Cluster()
    last_hop.CopyFrom(cluster)
    last_hop.name = forwarded_tcp_name(cluster.name)
    yield last_hop, cluster.name
    for peer in peers:
        socket = peer_upstream_socket(peer, (), forwarded_tcp_name(sni))
        match = cluster.transport_socket_matches.add(name=f"{PEER_LABEL}-{peer}", transport_socket=socket)
        match.match.fields[PEER_LABEL].string_value = peer
    service, subset = names.service_of(cluster.name), names.subset_of(cluster.name)
    additional = names.egress_cluster(service, subset, int(sni.partition(".")[0]))
    yield cluster, additional if additional in cluster_names else names.egress_cluster(service, subset)


def _rewrite_cluster(cluster: Cluster) -> Resource:
    # The demotion hop and the direct hop select their host by the endpoint's hash key.
    metadata = () if HTTP_OPTIONS in cluster.typed_extension_protocol_options else ("envoy.lb",)
    matched = [match.transport_socket for match in cluster.transport_socket_matches]
    for socket in (cluster.transport_socket, *matched):
        socket.CopyFrom(through_internal_listener(socket, *metadata))
    internal.allow_redirected(cluster)
    # This timeout covers the TLS handshake. The exit's own timeout still detects a dead local endpoint.
    outlast_stalls(cluster)
    cluster.metadata.filter_metadata[GATED_METADATA].SetInParent()
    cluster.ClearField("upstream_connection_options")
    cluster.ClearField("upstream_bind_config")
    # A zero before the port gives the statistics a new name that still has the service's tags.
    head, separator, rest = (cluster.alt_stat_name or cluster.name).partition("|")
    service, _, port = head.partition("@")
    cluster.alt_stat_name = f"{service}@0{port}{separator}{rest}"
    return make_resource(CLUSTER, cluster.name, cluster)


def gated_endpoints(
    cluster: GatedCluster,
    gate: Gate | None,
    originals: Mapping[str, Resource],
    *,
    omit_unhealthy: bool,
    has_leader_check: bool = False,
    direct_addresses: frozenset[str] = frozenset(),
) -> Resource:
    """Build a load assignment with only the endpoints behind `gate`."""
    source = cluster.local_source if gate == cluster.local_gate else cluster.peer_source
    ends_sessions = has_leader_check and gate == cluster.local_gate and not cluster.is_http
    return _gated_endpoints(
        cluster,
        gate,
        originals.get(source),
        omit_unhealthy=omit_unhealthy or ends_sessions,
        ends_sessions=ends_sessions,
        direct_addresses=direct_addresses,
    )


@lru_cache(maxsize=1 << 12)
def _gated_endpoints(
    cluster: GatedCluster,
    gate: Gate | None,
    source: Resource | None,
    *,
    omit_unhealthy: bool,
    ends_sessions: bool,
    direct_addresses: frozenset[str],
) -> Resource:
    result = empty_assignment(cluster.name)
    for group in ClusterLoadAssignment.FromString(source.body if source else b"").endpoints:
        endpoints = [
            _redirect(endpoint, gate, cluster, direct_addresses, ends_sessions=ends_sessions)
            for endpoint in group.lb_endpoints
            if gate is not None
            and internal.peer_label_of(endpoint) == gate.destination
            and not (omit_unhealthy and endpoint.health_status == UNHEALTHY)
        ]
        if endpoints:
            result.endpoints.add(
                locality=group.locality,
                load_balancing_weight=group.load_balancing_weight,
                lb_endpoints=endpoints,
            )
    if cluster.is_http and not result.endpoints:
        group = result.endpoints.add()
        group.locality.zone, group.load_balancing_weight.value = UNAVAILABLE_LISTENER, 1
        responder = group.lb_endpoints.add()
        responder.endpoint.address.CopyFrom(socket_address("", 0))
        internal.redirect(responder, UNAVAILABLE_LISTENER)
    return make_resource(ENDPOINT, cluster.name, result)


def _redirect(
    endpoint: LbEndpoint,
    gate: Gate,
    cluster: GatedCluster,
    direct_addresses: frozenset[str],
    *,
    ends_sessions: bool,
) -> LbEndpoint:
    if ends_sessions:
        is_direct = cluster.fits_direct_hop and internal.address_of(endpoint) in direct_addresses
        internal.redirect(endpoint, direct_hop(gate.service) if is_direct else demotion_hop(gate.service))
    else:
        internal.redirect(endpoint, gate.name, uses_consistent_hash=cluster.uses_consistent_hash)
    if not gate.limiter:
        # A gate passes bytes, so the endpoint keeps its own transport socket.
        del endpoint.metadata.filter_metadata[SOCKET_MATCH].fields["via"]
    return endpoint
