# SPDX-License-Identifier: Apache-2.0
"""Collects the resources that one Envoy needs for one single-active service, in any mode."""

from dataclasses import dataclass
from functools import cached_property

from envoy.config.route.v3.route_components_pb2 import VirtualHost

from gtm.model.ids import ServiceKey
from gtm.xds.gates.clusters import GatedService
from gtm.xds.gates.demotion import demotion_resources, hop_endpoints
from gtm.xds.gates.direct import direct_resources
from gtm.xds.gates.gate import gate_resources
from gtm.xds.leader.clusters import leader_resources
from gtm.xds.leader.orders import LeaderChecks
from gtm.xds.leader.roles import role_resources, service_roles
from gtm.xds.resource import ENDPOINT, Resource, make_resource
from gtm.xds.resources.cluster.endpoints import empty_assignment
from gtm.xds.resources.listener.internal import address_of


@dataclass(frozen=True, kw_only=True)
class ServiceResources:
    """Builds its results on first use, so keep an instance while its fields are unchanged."""

    key: ServiceKey
    originals: tuple[Resource, ...]
    gated: GatedService | None
    """With `singleActive: leader`, gates remain only for the sessions from an earlier mode."""
    checks: LeaderChecks
    keeps_local_sessions: bool
    control_socket: str

    @property
    def role_hosts(self) -> list[VirtualHost]:
        return self._roles[0] if self.keeps_local_sessions else []

    @cached_property
    def resources(self) -> list[Resource]:
        """Of two resources with the same type and name, the later one applies."""
        key, checks, socket = self.key, self.checks, self._role_socket
        resources = [*role_resources(socket), *self._roles[1]]
        for cluster in checks.session_clusters:
            # Envoy keeps checking a removed endpoint until it fails, and then cuts its sessions.
            resources += [cluster, make_resource(ENDPOINT, cluster.name, empty_assignment(cluster.name))]
        if self.gated:
            resources += self.gated.resources
            for gate in self.gated.gates:
                resources += gate_resources(gate, self.control_socket)
        if self._has_gated_tcp_port:
            resources += demotion_resources(key, checks.endpoints or (), socket)
            resources += direct_resources(key, checks.endpoints or (), socket)
        if checks.candidates is not None:
            resources += leader_resources(key, self.originals, checks, socket)
        return resources

    @cached_property
    def direct_addresses(self) -> frozenset[str]:
        """The hosts that the direct hop finds healthy once it has checked their roles."""
        if not self._has_gated_tcp_port or self.checks.candidates is not None:
            return frozenset()
        passing = (checked for checked in self.checks.endpoints or () if checked.passes)
        return frozenset(map(address_of, hop_endpoints(self.key, passing, self._role_socket)))

    @property
    def _has_gated_tcp_port(self) -> bool:
        return self.gated is not None and not all(cluster.is_http for cluster in self.gated.clusters)

    @property
    def _role_socket(self) -> str:
        return f"{self.control_socket}-roles"

    @cached_property
    def _roles(self) -> tuple[list[VirtualHost], list[Resource]]:
        return service_roles(self.key, self.checks, self._role_socket, self.originals)
