# SPDX-License-Identifier: Apache-2.0
"""A service in the IR, with its hosts, ports, callers and route destinations."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import reduce
from typing import NamedTuple

from gtm.model.connection_access import ConnectionAccess, connection_access
from gtm.model.document.gateway_restrictions import ClientRestriction
from gtm.model.document.istio.traffic_policy import ConsistentHashPart
from gtm.model.ids import ClusterName, DnsName, EnvoyClusterName, ServiceKey
from gtm.model.rate_limit import ServiceRateLimits
from gtm.model.security import ServiceSecurity
from gtm.model.telemetry import ServiceTelemetry
from gtm.model.traffic import Destination, HttpRoutingRule, Session
from gtm.model.workload_identity import WorkloadTrust
from gtm.xds.ir.port import ServicePortConfig, ServiceTimeouts

ServiceKeyAndPortId = tuple[ServiceKey, int]
"""A service and the `ServicePortConfig.id` of one of its ports."""


class CanaryRoute(NamedTuple):
    """Requests that a split sends to one of its destinations."""

    called_port_id: int
    origins: tuple[ServiceKey, ...]
    """The services that the split is from."""
    envoy_cluster: EnvoyClusterName


PortIdAndTargetPort = tuple[int, int]
"""A `ServicePortConfig.id`, and the port that gateways connect to."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceHostNames:
    """The host names for which gateways use a service's routes."""

    domains: tuple[str, ...]
    """All authorities that the service owns, internal hosts first."""
    public: tuple[DnsName, ...] = ()
    """The `domains` that the public listener serves."""
    attached: tuple[DnsName, ...] = ()
    """Hosts and wildcards that no service owns, and whose public rules are attached to this service."""
    without_backend: frozenset[DnsName] = frozenset()
    """The `attached` hosts whose own rules route to no service. This service's policies skip them."""
    restrictions: tuple[tuple[DnsName, ClientRestriction], ...] = ()
    """The `public` and `attached` hosts whose Gateways do not admit every client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CallerIdentification:
    """How gateways identify and count the callers of a service."""

    workload_trust: WorkloadTrust | None = None
    """The fleet's WorkloadIdentity settings, if any."""
    partner_ids: tuple[str, ...] = ()
    """The SPIFFE IDs of the federation partners that may call the service's first port."""
    further_port_partner_ids: tuple[tuple[int, str], ...] = ()
    """Each further port that a Federation shares, with each of the `partner_ids` that may call it."""
    counts_plaintext_denials: bool = False
    """The ingress listener reads plaintext requests even if no port accepts them, to report its denials."""
    client_localities: tuple[str, ...] = ()
    """The client localities whose requests the public listener counts separately."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DestinationServiceSettings:
    """The settings of the services that a service's rules route to. The first gateway applies them."""

    security: tuple[tuple[ServiceKey, ServiceSecurity], ...] = ()
    """The request policies of each other service that has any."""
    security_by_cluster: tuple[tuple[EnvoyClusterName, ServiceSecurity], ...] = ()
    """The request policies by Envoy cluster, for services whose ports or subsets differ. These override
    `security`."""
    canary_security: tuple[tuple[CanaryRoute, ServiceSecurity], ...] = ()
    """The policies of each canary together with those that it inherits. These override both of the above."""
    mirror_security: tuple[tuple[ServiceKey, ServiceSecurity], ...] = ()
    """The request policies of the services that receive mirrored requests."""
    consistent_hashes: tuple[tuple[EnvoyClusterName, ConsistentHashPart], ...] = ()
    """The consistent hash settings of other services, by Envoy cluster."""
    timeouts: tuple[tuple[ServiceKeyAndPortId, ServiceTimeouts], ...] = ()
    """The timeouts of other services' ports, where they differ from this service's."""
    connection_security: tuple[tuple[ServiceKeyAndPortId, ServiceSecurity], ...] = ()
    """The connection policies of each port that a TCP or TLS rule routes to, if it can deny callers."""
    closed_ports: frozenset[ServiceKeyAndPortId] = frozenset()
    """The TCP and TLS ports, including this service's own, that deny local callers without a certificate."""
    identity_ports: tuple[tuple[ServiceKeyAndPortId, ConnectionAccess], ...] = ()
    """The `closed_ports` that sidecars can reach, with their callers."""

    @property
    def request_policies(self) -> list[ServiceSecurity]:
        """The policies of all destinations that have other ones than the called port may have."""
        return [each for _, each in (*self.security, *self.security_by_cluster, *self.canary_security)]


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionPersistence:
    """The persistent sessions in which a service takes part."""

    sessions: tuple[Session, ...] = ()
    """The cookies and headers of the rules that route to this service."""
    clusters: tuple[ClusterName, ...] = ()
    """The clusters that a session can name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """All settings of a GlobalService or ServiceEntry host that affect Envoy resources."""

    key: ServiceKey
    """The namespace and name."""
    hosts: ServiceHostNames
    """The host names that select the service."""
    ports: tuple[ServicePortConfig, ...]
    """At least one port. The first gets the requests that name no other."""
    callers: CallerIdentification = CallerIdentification()
    """How gateways identify and count callers."""
    destinations: DestinationServiceSettings = DestinationServiceSettings()
    """The settings of the services that the routes lead to."""
    rate_limits: ServiceRateLimits = ServiceRateLimits()
    """The local rate limits, which all ports share."""
    telemetry: ServiceTelemetry = ServiceTelemetry()
    """The access logs, metrics and trace sampling."""
    session_persistence: SessionPersistence = SessionPersistence()
    """The sessions that keep a client in one cluster."""
    longest_route_timeout_s: float | None = None
    """The longest timeout of the rules that route here. 0 is unlimited; None means no rule sets one."""
    wildcard_target_ports: tuple[PortIdAndTargetPort, ...] = ()
    """For a wildcard host without endpoints: each port's ID, and the port that gateways connect to."""
    has_multi_port_endpoints: bool = False
    """The endpoints have several ports, so each Envoy cluster tells the agent which one it uses."""
    single_active: bool = False
    """Only the active cluster may deliver traffic to its endpoints."""
    failure: str = ""
    """The exception that its translation has raised, if any. Such a service denies all callers."""

    @property
    def http_rules(self) -> list[HttpRoutingRule]:
        """The HTTP rules of all hosts. Every port has the same rules."""
        return [rule for host_rules in self.ports[0].http_routes for rule in host_rules.rules]

    @property
    def is_external(self) -> bool:
        """Whether the service is a ServiceEntry host."""
        return self.ports[0].backend.external_endpoints is not None

    @property
    def is_http_only(self) -> bool:
        """Whether all ports use HTTP."""
        return all(port.protocol == "http" for port in self.ports)

    @property
    def accepts_plaintext(self) -> bool:
        """Whether any port accepts callers without a certificate."""
        return any(port.security.accepts_plaintext for port in self.ports)

    def partner_ids_of(self, port: ServicePortConfig) -> tuple[str, ...]:
        """Return the SPIFFE IDs of the federation partners that may call a port."""
        if not port.is_additional:
            return self.callers.partner_ids
        return tuple(
            caller for number, caller in self.callers.further_port_partner_ids if number == port.number
        )

    def with_ports(self, ports: Iterable[ServicePortConfig]) -> Service:
        return replace(self, ports=tuple(ports))

    def port_label(self, port: ServicePortConfig) -> str:
        """Return the service's name, with the port number for an additional port."""
        return f"{self.key}:{port.number}" if port.is_additional else str(self.key)

    def is_port_closed(self, port: ServicePortConfig) -> bool:
        """Return whether a TCP or TLS port is closed to local callers without a workload's certificate."""
        return self._connection_access(port) is not None

    def identity_access(self, port: ServicePortConfig) -> ConnectionAccess | None:
        """Return the callers of a port that needs an identity, unless gtm cannot evaluate its policies."""
        access = self._connection_access(port)
        return None if access is None or access.unsupported_policies else access

    def _connection_access(self, port: ServicePortConfig) -> ConnectionAccess | None:
        if port.protocol == "http":
            return None
        return connection_access(port.security.connections, self.callers.workload_trust)

    def route_timeouts(self, port: ServicePortConfig, destinations: Iterable[Destination]) -> ServiceTimeouts:
        """Return the timeouts of a route from `port` to `destinations`. If they differ, the longest win."""
        if not self.destinations.timeouts:
            return port.timeouts
        timeouts_by_port = dict(self.destinations.timeouts)
        timeouts = [
            timeouts_by_port.get((destination.service or self.key, destination.port.number), port.timeouts)
            for destination in destinations
        ]
        return reduce(ServiceTimeouts.joined, timeouts)
