# SPDX-License-Identifier: Apache-2.0
"""Routes a gateway's upstream requests through internal listeners: peer pools and concurrency limiters.

Internal listeners need an extension in Envoy's bootstrap. The manager's assignment therefore describes direct
connections, which every agent and Envoy can use, and the agent rewrites it for each Envoy that has the
extension. Pure.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_components_pb2, endpoint_pb2

from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    Resource,
    UpdatedResources,
    XdsResourceName,
    XdsSnapshot,
    changed_resources,
    make_resource,
    removed_names,
    resource_from_bytes,
)
from gtm.xds.resources import names
from gtm.xds.resources.cluster.clusters import CONNECT_TIMEOUT_S, HTTP_OPTIONS, PEER_LABEL
from gtm.xds.resources.cluster.peer_pool import PeerPoolKey, pool_resources
from gtm.xds.resources.cluster.response_windows import ResponseWindows
from gtm.xds.resources.http_filters.adaptive_concurrency import limiter_resources
from gtm.xds.resources.listener import _stream_windows, http_limits, internal
from gtm.xds.resources.listener.pool_selection import choose_pool
from gtm.xds.resources.proto import as_field

ResourcesByName = Mapping[str, Resource]
GATED_METADATA = "gtm.gated"
"""Marks the Envoy clusters that gtm.xds.gates has already redirected."""
_HASHING = (cluster_pb2.Cluster.RING_HASH, cluster_pb2.Cluster.MAGLEV)


@dataclass(frozen=True, slots=True)
class _EndpointRedirectSettings:
    """How one cluster's endpoints are redirected. Without a limiter, local endpoints are unchanged."""

    concurrency_limiter_name: str
    uses_consistent_hash: bool


@dataclass(frozen=True, slots=True)
class _RewrittenResource:
    """A resource before and after the rewrite, with the listeners and clusters that it needs."""

    original: Resource
    rewritten: Resource
    redirect_settings: _EndpointRedirectSettings | None = None
    required_resources: tuple[Resource, ...] = ()
    window_mib: int = 0
    pools: tuple[PeerPoolKey, ...] = ()


@dataclass
class InternalHopInserter:
    """Rewrites one gateway's snapshots. It remembers the last one, so only changed resources are parsed."""

    _source_clusters: ResourcesByName | None = None
    _clusters: dict[XdsResourceName, _RewrittenResource] = field(default_factory=dict)
    _endpoints: dict[XdsResourceName, _RewrittenResource] = field(default_factory=dict)
    _all_clusters: ResourcesByName = field(default_factory=dict)
    _source_endpoints: ResourcesByName = field(default_factory=dict)
    _all_endpoints: ResourcesByName = field(default_factory=dict)
    _listeners: ResourcesByName = field(default_factory=dict)
    _windows_mib: frozenset[int] = frozenset()
    _response_windows: ResponseWindows = field(default_factory=dict)

    def set_response_windows(self, windows: ResponseWindows) -> None:
        """Replace the peers' windows. Call `apply` afterwards."""
        self._response_windows, self._source_clusters = windows, None

    def apply(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """Return the snapshot with its endpoints redirected and the internal listeners that they need."""
        old, new = self._source_endpoints, snapshot.of(ENDPOINT)
        same_clusters = snapshot.of(CLUSTER) is self._source_clusters
        if not same_clusters:
            self._update_clusters(snapshot.of(CLUSTER))
        if same_clusters and not removed_names(old, new):
            changed = {
                name: self._assignment(resource) for name, resource in changed_resources(old, new).items()
            }
            self._endpoints |= changed
            results = {name: rewritten.rewritten for name, rewritten in changed.items()}
            self._all_endpoints = UpdatedResources(self._all_endpoints, results)
        else:
            self._endpoints = {name: self._assignment(resource) for name, resource in new.items()}
            self._all_endpoints = {name: rewritten.rewritten for name, rewritten in self._endpoints.items()}
        self._source_endpoints = new
        listeners = {**self._listeners, **snapshot.of(LISTENER)}
        if self._windows_mib and (ingress := listeners.get(names.ListenerName.INGRESS)):
            listeners[ingress.name] = _stream_windows.with_window_chains(ingress, self._windows_mib)
        resources = {
            **snapshot.resources,
            CLUSTER: self._all_clusters,
            ENDPOINT: self._all_endpoints,
            LISTENER: listeners,
        }
        return XdsSnapshot(position=snapshot.position, resources=resources)

    def _update_clusters(self, clusters_by_name: ResourcesByName) -> None:
        previous = self._clusters
        self._source_clusters = clusters_by_name
        self._clusters = {}
        for name, resource in clusters_by_name.items():
            is_limited = (
                names.local_cluster_for(name) in clusters_by_name
                and names.CONCURRENCY_METADATA.encode() in resource.body
            )
            before = previous.get(name)
            is_unchanged = (
                before
                and before.original == resource
                and bool(before.redirect_settings and before.redirect_settings.concurrency_limiter_name)
                == is_limited
            )
            self._clusters[name] = (
                before
                if before and is_unchanged
                else _rewrite_cluster(resource, has_concurrency_limiter=is_limited)
            )
        self._windows_mib = frozenset(cluster.window_mib for cluster in self._clusters.values()) - {0}
        needed = [each for cluster in self._clusters.values() for each in cluster.required_resources]
        for pool in dict.fromkeys(pool for cluster in self._clusters.values() for pool in cluster.pools):
            needed += pool_resources(pool, self._response_windows.get(pool.peer, http_limits.RESPONSE_WINDOW))
        self._listeners = {
            dependency.name: dependency for dependency in needed if dependency.type_url == LISTENER
        }
        self._all_clusters = {
            dependency.name: dependency for dependency in needed if dependency.type_url == CLUSTER
        } | {name: rewritten.rewritten for name, rewritten in self._clusters.items()}

    def _assignment(self, resource: Resource) -> _RewrittenResource:
        cluster, before = self._clusters.get(resource.name), self._endpoints.get(resource.name)
        redirect_settings = cluster.redirect_settings if cluster else None
        if (
            before is not None
            and before.original == resource
            and before.redirect_settings == redirect_settings
        ):
            return before
        return _RewrittenResource(
            resource,
            _rewrite_assignment(resource, redirect_settings) if redirect_settings else resource,
            redirect_settings,
        )


def _rewrite_cluster(resource: Resource, *, has_concurrency_limiter: bool) -> _RewrittenResource:
    """Replace the transport sockets of an HTTP service's peers by the one for internal listeners."""
    cluster = cluster_pb2.Cluster.FromString(resource.body)
    if GATED_METADATA in cluster.metadata.filter_metadata:
        return _RewrittenResource(resource, resource)
    is_local = names.is_local_cluster(cluster.name)
    is_http = HTTP_OPTIONS in cluster.typed_extension_protocol_options
    window_mib = _stream_windows.window_mib_of(cluster)
    if not (is_http and cluster.HasField("eds_cluster_config")) or (is_local and not has_concurrency_limiter):
        return _RewrittenResource(resource, resource, window_mib=window_mib)
    timeout_s = max(CONNECT_TIMEOUT_S, cluster.connect_timeout.ToMilliseconds() / 1000)
    pool = PeerPoolKey("", timeout_s, window_mib, cluster.name.partition("|")[0] if window_mib else "")
    limiters = tuple(limiter_resources(cluster)) if is_local else ()
    pools = []
    matches = cluster.transport_socket_matches
    for index in reversed(range(len(matches))):
        peer = matches[index].match.fields[PEER_LABEL].string_value
        if peer != names.LOCAL_ZONE:
            pools.append(_shared_key(pool._replace(peer=peer)))
            del matches[index]
    internal.allow_redirected(cluster)
    choose_pool(cluster, pool.suffix)
    limiter = names.limiter_listener(cluster.name) if has_concurrency_limiter else ""
    redirect_settings = _EndpointRedirectSettings(limiter, uses_consistent_hash=cluster.lb_policy in _HASHING)
    rewritten = make_resource(CLUSTER, cluster.name, cluster)
    return _RewrittenResource(resource, rewritten, redirect_settings, limiters, window_mib, tuple(pools))


@lru_cache(maxsize=1 << 12)
def _shared_key(pool: PeerPoolKey) -> PeerPoolKey:
    """Return the first equal key, so that memory does not grow with services times peers."""
    return pool


def _rewrite_assignment(resource: Resource, redirect_settings: _EndpointRedirectSettings) -> Resource:
    message = endpoint_pb2.ClusterLoadAssignment.FromString(resource.body)
    groups = [
        _rewrite_locality(group.SerializeToString(deterministic=True), redirect_settings)
        for group in message.endpoints[:]
    ]
    message.ClearField("endpoints")
    return resource_from_bytes(
        ENDPOINT, resource.name, b"".join([message.SerializeToString(deterministic=True), *groups])
    )


@lru_cache(maxsize=1 << 12)
def _rewrite_locality(
    serialised_locality_endpoints: bytes, redirect_settings: _EndpointRedirectSettings
) -> bytes:
    """Rewrite one locality. Most services list the same peers, so the result is cached."""
    group = endpoint_components_pb2.LocalityLbEndpoints.FromString(serialised_locality_endpoints)
    for endpoint in group.lb_endpoints:
        owner = internal.peer_label_of(endpoint)
        if owner != names.LOCAL_ZONE:
            internal.redirect(
                endpoint,
                PeerPoolKey(owner).name,
                uses_consistent_hash=redirect_settings.uses_consistent_hash,
            )
        elif redirect_settings.concurrency_limiter_name:
            internal.redirect(
                endpoint,
                redirect_settings.concurrency_limiter_name,
                uses_consistent_hash=redirect_settings.uses_consistent_hash,
            )
    return as_field(endpoint_pb2.ClusterLoadAssignment.ENDPOINTS_FIELD_NUMBER, group)
