# SPDX-License-Identifier: Apache-2.0
"""Keeps Envoy from freeing endpoint metadata that a worker thread may still be reading. Pure.

An EDS update replaces an endpoint's metadata in place, for example when its routing reason changes. Envoy's
workers read that metadata without holding a reference, so a replacement under load can crash the process.
Envoy shares equal metadata between all endpoints, and frees it with the last one. An unused cluster therefore
gets one endpoint for each current or recent value.
"""

import hashlib
from collections.abc import Iterable, Mapping

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_pb2

from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    Resource,
    UpdatedResources,
    XdsSnapshot,
    changed_resources,
    make_resource,
    removed_names,
)
from gtm.xds.resources.proto import ads_config_source

CLUSTER_NAME = "gtm-metadata-pins"
MAX_UNUSED = 256
"""The number of values that stay pinned although no endpoint has them any more."""


class MetadataPins:
    """Adds the pinning cluster to one gateway's snapshots. Only changed assignments are parsed."""

    def __init__(self) -> None:
        self._source_clusters: Mapping[str, Resource] = {}
        self._source_assignments: Mapping[str, Resource] = {}
        self._clusters: Mapping[str, Resource] = {CLUSTER_NAME: _CLUSTER}
        self._assignments: Mapping[str, Resource] = {CLUSTER_NAME: _pin_assignment(())}
        self._values: dict[str, frozenset[bytes]] = {}
        """The serialised metadata values of each assignment."""
        self._pinned: dict[bytes, None] = {}
        """The pinned values, oldest first."""

    def apply(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """Return the snapshot with the pinning cluster and its endpoints."""
        if snapshot.of(CLUSTER) is not self._source_clusters:
            self._source_clusters = snapshot.of(CLUSTER)
            self._clusters = UpdatedResources(self._source_clusters, {CLUSTER_NAME: _CLUSTER})
        self._update_assignments(snapshot.of(ENDPOINT))
        resources = {**snapshot.resources, CLUSTER: self._clusters, ENDPOINT: self._assignments}
        return XdsSnapshot(position=snapshot.position, resources=resources)

    def _update_assignments(self, load_assignments: Mapping[str, Resource]) -> None:
        changed = changed_resources(self._source_assignments, load_assignments)
        removed = removed_names(self._source_assignments, load_assignments)
        self._source_assignments = load_assignments
        values = {name: _metadata_values(resource) for name, resource in changed.items()}
        pins = self._assignments[CLUSTER_NAME]
        if new_values := frozenset[bytes]().union(*values.values()).difference(self._pinned):
            self._forget_old_values()
            self._pinned |= dict.fromkeys(sorted(new_values))
            pins = _pin_assignment(self._pinned)
        self._values |= values
        for name in removed:
            del self._values[name]
        if removed:
            self._assignments = {**load_assignments, CLUSTER_NAME: pins}
        elif changed:
            self._assignments = UpdatedResources(self._assignments, {**changed, CLUSTER_NAME: pins})

    def _forget_old_values(self) -> None:
        """Drop the oldest values that the previous snapshot did not have."""
        if len(self._pinned) > MAX_UNUSED:
            in_use = frozenset[bytes]().union(*self._values.values())
            for value in [value for value in self._pinned if value not in in_use][:-MAX_UNUSED]:
                del self._pinned[value]


def _metadata_values(load_assignment: Resource) -> frozenset[bytes]:
    assignment = endpoint_pb2.ClusterLoadAssignment.FromString(load_assignment.body)
    return frozenset(
        endpoint.metadata.SerializeToString(deterministic=True)
        for locality in assignment.endpoints
        for endpoint in locality.lb_endpoints
        if endpoint.HasField("metadata")
    )


def _pin_assignment(metadata_to_keep_alive: Iterable[bytes]) -> Resource:
    """Build the pinning endpoints. Each has a socket path that stands for its value, and is never used."""
    assignment = endpoint_pb2.ClusterLoadAssignment(cluster_name=CLUSTER_NAME)
    locality = assignment.endpoints.add()
    for value in metadata_to_keep_alive:
        endpoint = locality.lb_endpoints.add()
        endpoint.endpoint.address.pipe.path = f"/dev/null/{hashlib.blake2b(value, digest_size=8).hexdigest()}"
        endpoint.metadata.ParseFromString(value)
    return make_resource(ENDPOINT, CLUSTER_NAME, assignment)


_CLUSTER = make_resource(
    CLUSTER,
    CLUSTER_NAME,
    cluster_pb2.Cluster(
        name=CLUSTER_NAME,
        type=cluster_pb2.Cluster.EDS,
        lb_policy=cluster_pb2.Cluster.RANDOM,
        eds_cluster_config=cluster_pb2.Cluster.EdsClusterConfig(eds_config=ads_config_source()),
    ),
)
