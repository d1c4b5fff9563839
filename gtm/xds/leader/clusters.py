# SPDX-License-Identifier: Apache-2.0
"""Replaces the Envoy clusters of a service with `singleActive: leader`. Sessions take no internal hop.

    service's cluster (aggregate) -> session cluster of each candidate -> endpoint or peer gateway

A session cluster's name has a digest of its settings, so an edit adds a cluster and never changes one.
"""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

from envoy.config.cluster.v3.cluster_pb2 import Cluster

from gtm.model.ids import ServiceKey
from gtm.model.single_active import LeaderCandidate
from gtm.xds.gateway.localize import select_endpoint
from gtm.xds.leader._sidecars import mutual_tls_ports
from gtm.xds.leader.checks import add_check_socket
from gtm.xds.leader.orders import LeaderChecks
from gtm.xds.leader.roles import (
    ROLES_SNI,
    aggregate_cluster,
    endpoint_role_check,
    peer_role_check,
    role_endpoint,
)
from gtm.xds.resource import CLUSTER, ENDPOINT, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.clusters import (
    PEER_LABEL,
    endpoint_selector_of,
    has_default_timeout,
    outlast_stalls,
)
from gtm.xds.resources.cluster.endpoints import (
    SOCKET_MATCH,
    empty_assignment,
    is_valid_endpoint,
    socket_address,
)
from gtm.xds.resources.single_active import forwarded_tcp_name
from gtm.xds.resources.tls.transport_socket import endpoint_upstream_socket, peer_upstream_socket

_REPLACED_FIELDS: Final = (
    "metadata",
    "transport_socket_matches",
    "health_checks",
    "outlier_detection",
    "common_lb_config",
    "ignore_health_on_host_removal",
)


def is_local_session_stat(service: ServiceKey, stat_name: str) -> bool:
    """Return whether a statistic belongs to a session cluster of the service's local endpoints."""
    return stat_name.startswith(f"{service}@00") and names.is_local_cluster(stat_name)


@lru_cache(maxsize=1 << 12)
def session_clusters(egress: Resource) -> Mapping[str, Resource]:
    """Split a service's egress cluster into one cluster for each peer, and one for `LOCAL_ZONE`."""
    original, clusters = Cluster.FromString(egress.body), {}
    service = names.service_of(egress.name)
    to_sidecars = [match for match in original.transport_socket_matches if match.name == names.SIDECAR_LABEL]
    for match in original.transport_socket_matches:
        if match in to_sidecars:
            continue
        destination = match.match.fields[PEER_LABEL].string_value
        cluster = Cluster.FromString(egress.body)
        for field in _REPLACED_FIELDS:
            cluster.ClearField(field)
        cluster.transport_socket.CopyFrom(match.transport_socket)
        cluster.close_connections_on_host_health_failure = True
        cluster.common_lb_config.healthy_panic_threshold.SetInParent()
        cluster.common_lb_config.update_merge_window.SetInParent()
        if destination == names.LOCAL_ZONE:
            cluster.transport_socket_matches.extend(to_sidecars)
            check = endpoint_role_check()
            # The role listener speaks plaintext, whatever the endpoints speak.
            if to_sidecars or match.name == "tls":
                add_check_socket(cluster, check, "roles", endpoint_upstream_socket(None, ()))
            cluster.health_checks.append(check)
        else:
            _ask_peer(cluster, service, destination)
        digest = hashlib.sha256(cluster.SerializeToString(deterministic=True)).hexdigest()[:8]
        cluster.name = f"gtm-sessions|{service}|{destination}|{digest}"
        # The number takes the port's place, so each cluster has its own statistics with the service's tags.
        stat_name = f"{service}@00{int(digest, 16)}|{egress.name.partition('|')[2]}"
        is_local = destination == names.LOCAL_ZONE
        cluster.alt_stat_name = names.local_cluster_for(stat_name) if is_local else stat_name
        if not is_local and has_default_timeout(original):
            outlast_stalls(cluster)  # The role check's own timeout detects a lost peer.
        clusters[destination] = make_resource(CLUSTER, cluster.name, cluster)
    return clusters


def leader_resources(
    service: ServiceKey, originals: Sequence[Resource], checks: LeaderChecks, socket: str
) -> Iterator[Resource]:
    """Yield the clusters that replace `originals`, and their load assignments."""
    candidates = {candidate.cluster: candidate for candidate in checks.candidates or ()}
    local_members = {}
    for egress in originals:
        if names.is_local_cluster(egress.name):
            continue
        clusters = session_clusters(egress)
        for destination, cluster in clusters.items():
            yield cluster
            if destination == names.LOCAL_ZONE:
                yield _local_endpoints(cluster.name, egress, checks, socket)
            else:
                yield _peer_endpoints(cluster.name, candidates.get(destination))
        members = {
            name: clusters[name].name
            for name, candidate in candidates.items()
            if name in clusters
            and (name == names.LOCAL_ZONE or candidate.gateways or candidate.spare_gateways)
        }
        local_members[egress.name] = [members[names.LOCAL_ZONE]] if names.LOCAL_ZONE in members else []
        yield aggregate_cluster(egress.name, list(members.values()))
    for name in filter(names.is_local_cluster, (original.name for original in originals)):
        subset, port = names.subset_of(name), name.partition(".")[0]
        # An order can arrive just before the assignment that removes the service's HTTP ports.
        additional = names.egress_cluster(service, subset, int(port) if port.isdigit() else 0)
        local = local_members.get(additional, local_members.get(names.egress_cluster(service, subset), []))
        yield aggregate_cluster(name, local)
        yield aggregate_cluster(forwarded_tcp_name(name), local)


def _ask_peer(cluster: Cluster, service: ServiceKey, peer: str) -> None:
    check = peer_role_check(service)
    add_check_socket(cluster, check, f"{PEER_LABEL}-roles", peer_upstream_socket(peer, (), ROLES_SNI))
    cluster.health_checks.append(check)


def _local_endpoints(name: str, egress: Resource, checks: LeaderChecks, socket: str) -> Resource:
    """The endpoints have no locality, because Envoy cannot cut sessions from before a change of locality."""
    assignment, selector = empty_assignment(name), endpoint_selector_of(egress.body)
    group = assignment.endpoints.add()
    for checked in checks.endpoints or ():
        if selected := select_endpoint(checked.endpoint, selector):
            endpoint = role_endpoint(names.service_of(egress.name), checked, selected.port, socket)
            if mutual_tls_ports(checked.endpoint, [egress]):
                labels = endpoint.metadata.filter_metadata[SOCKET_MATCH]
                labels.update({PEER_LABEL: names.LOCAL_ZONE, names.SIDECAR_LABEL: True})
            group.lb_endpoints.append(endpoint)
    return make_resource(ENDPOINT, name, assignment)


def _peer_endpoints(name: str, peer: LeaderCandidate | None) -> Resource:
    assignment = empty_assignment(name)
    for priority, gateways in enumerate(filter(None, (peer.gateways, peer.spare_gateways) if peer else ())):
        group = assignment.endpoints.add(priority=priority)
        for address, port in gateways:
            if is_valid_endpoint(address, port) and "%" not in address:
                group.lb_endpoints.add().endpoint.address.CopyFrom(socket_address(address, port))
    return make_resource(ENDPOINT, name, assignment)
