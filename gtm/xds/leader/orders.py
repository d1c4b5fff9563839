# SPDX-License-Identifier: Apache-2.0
"""The agent's input for the leader checks of one service."""

from dataclasses import dataclass
from ipaddress import ip_address

from gtm.model.document.health_check import HealthCheck
from gtm.model.ids import ServiceKey
from gtm.model.single_active import LeaderCandidate
from gtm.xds.gateway.local_endpoints import LocalEndpoint
from gtm.xds.resource import Resource


def service_host(service: ServiceKey) -> str:
    """Return the Host header that asks a gateway whether its cluster has the service's leader."""
    return f"{service.name}.{service.namespace}"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedEndpoint:
    """A local endpoint, ready or not. Envoy runs `check`; without one, the agent's result applies."""

    endpoint: LocalEndpoint
    passes: bool | None = None
    """None keeps the previous result."""
    check: HealthCheck | None = None

    @property
    def ports(self) -> list[int]:
        return sorted({self.endpoint.port, *self.endpoint.target_by_service_port.values()})

    def host(self, service: ServiceKey, port: int = 0) -> str:
        """Return the Host header that asks for the role at one of the ports, by default the first."""
        address = ip_address(self.endpoint.address).packed.hex()
        return f"{address}-{port or self.endpoint.port}.{service_host(service)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderChecks:
    endpoints: tuple[CheckedEndpoint, ...] | None = None
    """None if the service has no leader check, or the agent does not know the endpoints yet."""
    candidates: tuple[LeaderCandidate, ...] | None = None
    """With `singleActive: leader`, the clusters in order of preference. The local one is `LOCAL_ZONE`."""
    session_clusters: tuple[Resource, ...] = ()
    """The Envoy clusters that may still carry sessions to local endpoints."""
