# SPDX-License-Identifier: Apache-2.0
"""Indexes the latest snapshot of a view once, for all streams that are compared with it. Pure.

Each type has a serial number and a short history of changed resource names. A stream that is a few snapshots
behind then checks only the resources that have changed.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property

from envoy.config.cluster.v3 import cluster_pb2

from gtm.model.ids import Position
from gtm.xds.resource import (
    CLUSTER,
    Resource,
    XdsResourceName,
    XdsSnapshot,
    changed_resources,
    digest_of,
    removed_names,
)

_HISTORY_LENGTH = 32
NEVER = -1
"""The serial of a stream that has not been compared with any snapshot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TypeIndex:
    """All resources of one type.

    The last entry of the history has the names that changed in `change_serial`.
    """

    resources: Mapping[XdsResourceName, Resource] = field(default_factory=dict)
    version: str = ""
    change_serial: int = 0
    changed_names_history: tuple[frozenset[str], ...] = ()

    def changed_since(self, last_compared_serial: int) -> frozenset[str] | None:
        """Return the names that may have changed since that serial, or None if the history is too short."""
        behind = self.change_serial - last_compared_serial
        if last_compared_serial == NEVER or behind > len(self.changed_names_history):
            return None
        return frozenset().union(*self.changed_names_history[len(self.changed_names_history) - behind :])


_EMPTY_INDEX = TypeIndex(version=digest_of(()))


@dataclass(frozen=True, kw_only=True)
class IndexedSnapshot:
    """A snapshot with the change history of each type."""

    position: Position
    index_by_type: Mapping[str, TypeIndex]

    def of(self, type_url: str) -> TypeIndex:
        """Return the resources of one type. The result is empty if the snapshot has none."""
        return self.index_by_type.get(type_url, _EMPTY_INDEX)

    @cached_property
    def endpoint_names(self) -> frozenset[str]:
        """The EDS resource names of all clusters in the snapshot."""
        clusters = self.of(CLUSTER).resources.values()
        return frozenset(name for cluster in clusters if (name := eds_resource_name(cluster)))


def eds_resource_name(cluster: Resource) -> str | None:
    """Return an Envoy cluster's EDS resource name, or None if the cluster does not use EDS."""
    message = cluster_pb2.Cluster.FromString(cluster.body)
    if message.type != cluster_pb2.Cluster.EDS:
        return None
    return str(message.eds_cluster_config.service_name or message.name)


def index_snapshot(previous: IndexedSnapshot | None, snapshot: XdsSnapshot) -> IndexedSnapshot:
    """Index a snapshot as the successor of `previous`. Unchanged types keep their `TypeIndex` object."""
    before: Mapping[str, TypeIndex] = previous.index_by_type if previous else {}
    return IndexedSnapshot(
        position=snapshot.position,
        index_by_type={
            type_url: _index_type(before.get(type_url, _EMPTY_INDEX), snapshot, type_url)
            for type_url in {*before, *snapshot.resources}
        },
    )


def _index_type(previous: TypeIndex, snapshot: XdsSnapshot, type_url: str) -> TypeIndex:
    resources = snapshot.of(type_url)
    changed = frozenset(
        {*changed_resources(previous.resources, resources), *removed_names(previous.resources, resources)}
    )
    if not changed:
        return previous
    return TypeIndex(
        resources=resources,
        version=snapshot.version(type_url),
        change_serial=previous.change_serial + 1,
        changed_names_history=(*previous.changed_names_history[1 - _HISTORY_LENGTH :], changed),
    )
