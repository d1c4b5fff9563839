# SPDX-License-Identifier: Apache-2.0
"""Builds one service's Envoy clusters, virtual hosts and TCP listeners, which all assignments share."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from gtm.model.ids import ClusterName
from gtm.model.persistent_map import Map
from gtm.model.report import ServiceReport
from gtm.model.security import ServiceSecurity
from gtm.model.world import World
from gtm.xds.ir.service import Service
from gtm.xds.patches.closing import with_closed_connections
from gtm.xds.patches.clusters import patch_cluster
from gtm.xds.patches.parse import Patches
from gtm.xds.patches.patch import Patch, PatchableService, PatchResults
from gtm.xds.patches.virtual_hosts import patch_virtual_hosts
from gtm.xds.resource import Resource
from gtm.xds.resources import session_persistence
from gtm.xds.resources.cluster import clusters
from gtm.xds.resources.http_filters.security import jwt_policies, public_jwt_policies
from gtm.xds.resources.listener.tcp_proxy import TcpListenerParts, build_tcp_listeners
from gtm.xds.resources.route import virtual_hosts
from gtm.xds.resources.route.virtual_hosts import VirtualHosts
from gtm.xds.resources.tls.trust_bundles import GatewayTrustBundles
from gtm.xds.translator.availability import clusters_without


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class SubsetOrPortEnvoyClusters:
    """The Envoy clusters for a subset of a service, an additional port, or both.

    `subset` '' means all endpoints, and `additional_port` 0 means the first port.
    `clusters_without_endpoints` lists the exporters that are known to have no healthy endpoint in the subset,
    or to lack the port.
    """

    subset: str
    additional_port: int
    clusters_without_endpoints: frozenset[ClusterName]
    egress_cluster: Resource
    local_cluster: Resource


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ServiceParts:
    """The parts of one service that are the same in every assignment.

    - `namespaced_name`: the service key as text. `declared_service`: the IR derived from the documents alone.
    - `trusted_exporters`: the exporters that can be authenticated, sorted.
    - `egress_cluster`, `local_cluster`: the Envoy clusters for all peers and for local endpoints only.
    - `tcp_listeners`: the non-HTTP entry points, by port. `subset_and_port_parts`: the subsets and additional
      ports.
    - `jwt_policies`, `public_jwt_policies`: the JWT settings for its ports and for its public clients.
    - `applied_patches`: the patches already applied to these parts. `patch_results`: their results.
    - `sticky_session_clusters`: the copies of the egress Envoy clusters that serve persistent sessions.
    """

    namespaced_name: str
    declared_service: Service
    service: Service
    exporting_clusters: frozenset[ClusterName]
    trusted_exporters: tuple[ClusterName, ...]
    egress_cluster: Resource
    local_cluster: Resource
    hosts: VirtualHosts
    jwt_policies: tuple[ServiceSecurity, ...]
    public_jwt_policies: tuple[ServiceSecurity, ...]
    tcp_listeners: tuple[TcpListenerParts, ...] = ()
    subset_and_port_parts: tuple[SubsetOrPortEnvoyClusters, ...] = ()
    applied_patches: tuple[Patch, ...] = ()
    patch_results: PatchResults = field(default_factory=PatchResults)
    sticky_session_clusters: tuple[Resource, ...] = ()


def has_several_ports(service: Service, reports: Mapping[ClusterName, ServiceReport]) -> bool:
    """Return whether the service has several ports, in its manifest or in any cluster's report."""
    return len(service.ports) > 1 or any(len(report.ports) > 1 for report in reports.values())


def patches_of(service: Service, patches: Patches) -> tuple[Patch, ...]:
    """A closed service gets no patches, because one of them may be the cause or may reopen it."""
    return () if service.failure else patches.of(service.key)


def build_service_parts(
    declared_service: Service,
    patches: Patches,
    world: World,
    trust_bundles: GatewayTrustBundles,
    previous_parts: ServiceParts | None,
) -> ServiceParts:
    reports = world.services.get(declared_service.key, Map())
    exporters = frozenset(reports)
    own_patches = patches_of(declared_service, patches)
    service = with_closed_connections(declared_service, own_patches)
    if has_several_ports(service, reports):
        service = replace(service, has_multi_port_endpoints=True)
    trusted_exporters = tuple(sorted(trust_bundles.trust_domains.keys() & exporters))
    unavailable = {
        (subset, port): clusters_without(subset, port, reports)
        for subset, port in _subsets_and_ports(service)
    }
    if previous_parts is not None and previous_parts.service != service:
        previous_parts = None
    if previous_parts is not None and previous_parts.applied_patches == own_patches:
        previously_unavailable = {
            (variant.subset, variant.additional_port): variant.clusters_without_endpoints
            for variant in previous_parts.subset_and_port_parts
        }
        if (
            previous_parts.exporting_clusters == exporters
            and previous_parts.trusted_exporters == trusted_exporters
            and previously_unavailable == unavailable
        ):
            return previous_parts
    if previous_parts is not None and not previous_parts.applied_patches:
        hosts = previous_parts.hosts
    else:
        hosts = virtual_hosts.build_virtual_hosts(service)
    # The socket match for the local cluster is unused, but it makes `egress` identical in all assignments.
    egress, local = clusters.build_egress_and_local_clusters(service, service.ports[0], trusted_exporters)
    parts = ServiceParts(
        namespaced_name=str(service.key),
        declared_service=declared_service,
        service=service,
        exporting_clusters=exporters,
        trusted_exporters=trusted_exporters,
        egress_cluster=egress,
        local_cluster=local,
        hosts=hosts,
        jwt_policies=jwt_policies(service),
        public_jwt_policies=public_jwt_policies(service),
        tcp_listeners=tuple(
            build_tcp_listeners(service, port, trust_bundles.gateway_spiffe_ids)
            for port in service.ports
            if port.proxies_connections
        ),
        subset_and_port_parts=tuple(_subset_and_port_parts(service, trusted_exporters, unavailable)),
    )
    if own_patches:
        parts = _apply_patches(parts, own_patches, patches.targets_by_service[service.key])
    return _with_pinned_clusters(parts) if service.session_persistence.sessions else parts


def _with_pinned_clusters(parts: ServiceParts) -> ServiceParts:
    originals = (parts.egress_cluster, *(variant.egress_cluster for variant in parts.subset_and_port_parts))
    session_clusters = parts.service.session_persistence.clusters
    pinned = (
        copy
        for cluster in originals
        for copy in session_persistence.pinned_clusters(cluster, session_clusters)
    )
    return replace(parts, sticky_session_clusters=tuple(pinned))


def _subset_and_port_parts(
    service: Service,
    exporters_with_bundle: tuple[ClusterName, ...],
    clusters_lacking_subset_port: Mapping[tuple[str, int], frozenset[ClusterName]],
) -> Iterator[SubsetOrPortEnvoyClusters]:
    ports = {port.id: port for port in service.ports}
    for (subset, port_id), clusters_without_endpoints in clusters_lacking_subset_port.items():
        egress, local = clusters.build_egress_and_local_clusters(
            service, ports[port_id], exporters_with_bundle, subset
        )
        yield SubsetOrPortEnvoyClusters(
            subset=subset,
            additional_port=port_id,
            clusters_without_endpoints=clusters_without_endpoints,
            egress_cluster=egress,
            local_cluster=local,
        )


def _subsets_and_ports(service: Service) -> Iterator[tuple[str, int]]:
    """Yield each (subset, port) that has its own Envoy clusters, except the whole service's first port."""
    for port in service.ports:
        if port.is_additional:
            yield "", port.id
        for subset in port.backend.subset_names:
            yield subset, port.id


def _apply_patches(parts: ServiceParts, patches: tuple[Patch, ...], target: PatchableService) -> ServiceParts:
    results = PatchResults()

    def patched_cluster(resource: Resource, additional_port: int = 0) -> Resource:
        return patch_cluster(
            resource, target.for_port(additional_port or target.first_port), patches, results
        )

    # All ports share the virtual hosts, so a patch for only an additional port cannot apply to them.
    first_port = target.for_port(target.first_port)
    on_hosts = tuple(patch for patch in patches if patch.covers(first_port))

    return replace(
        parts,
        egress_cluster=patched_cluster(parts.egress_cluster),
        local_cluster=patched_cluster(parts.local_cluster),
        hosts=patch_virtual_hosts(parts.hosts, first_port, on_hosts, results),
        subset_and_port_parts=tuple(
            replace(
                variant,
                egress_cluster=patched_cluster(variant.egress_cluster, variant.additional_port),
                local_cluster=patched_cluster(variant.local_cluster, variant.additional_port),
            )
            for variant in parts.subset_and_port_parts
        ),
        applied_patches=patches,
        patch_results=results,
    )
