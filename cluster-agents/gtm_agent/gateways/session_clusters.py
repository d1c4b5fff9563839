# SPDX-License-Identifier: Apache-2.0
"""Remembers the Envoy clusters that carried a service's sessions under `singleActive: leader` (ADR 0048).

Envoy cannot cut the sessions of a deleted cluster, so these outlive edits and restarts of the agent.
"""

from pathlib import Path

import msgspec

from gtm.model.ids import ServiceKey
from gtm.xds.gates.envoy_gates import clusters_by_service
from gtm.xds.leader.clusters import session_clusters
from gtm.xds.resource import CLUSTER, Resource, XdsSnapshot, resource_from_bytes
from gtm.xds.resources import names
from gtm.xds.resources.single_active import Decisions
from gtm_agent.saved_file import json_file

_MAX_RETIRED = 16
_Saved = dict[str, dict[str, bytes]]


class SessionClusters:
    def __init__(self, state_dir: Path) -> None:
        self._file = json_file(state_dir / "session-clusters.json", _Saved)
        self._bodies = self._file.load() or {}
        self._inputs: object = None
        self.by_service: dict[ServiceKey, tuple[Resource, ...]] = {}

    def update(self, assignment: XdsSnapshot, decisions: Decisions) -> None:
        """Add the assignment's clusters, and forget the services that are no longer single-active."""
        following = {
            key for key, decision in decisions.items() if decision.active.candidates is not msgspec.UNSET
        }
        inputs = (set(decisions), following, assignment.of(CLUSTER) if following else None)
        if inputs == self._inputs:
            return
        self._inputs = inputs
        bodies = {name: self._bodies[name] for name in map(str, decisions) if name in self._bodies}
        for key, originals in clusters_by_service(assignment, following).items():
            local = (session_clusters(original).get(names.LOCAL_ZONE) for original in originals)
            current = {cluster.name: cluster.body for cluster in local if cluster}
            retired = [(name, body) for name, body in bodies.get(str(key), {}).items() if name not in current]
            bodies[str(key)] = dict(retired[-_MAX_RETIRED:]) | current
        self.by_service = {
            ServiceKey.parse(key): tuple(resource_from_bytes(CLUSTER, *entry) for entry in clusters.items())
            for key, clusters in bodies.items()
        }
        if bodies != self._bodies:
            self._bodies = bodies
            self._file.try_write(bodies)
