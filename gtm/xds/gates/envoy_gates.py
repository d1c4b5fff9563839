# SPDX-License-Identifier: Apache-2.0
"""Adds the gates to one Envoy's snapshots, and compares that Envoy's counters with the agent's orders."""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from envoy.config.listener.v3.listener_pb2 import Listener

from gtm.model.ids import ServiceKey
from gtm.xds.gates.clusters import gate_service, gated_endpoints
from gtm.xds.gates.control import GateCounters, control_resources, position_routes
from gtm.xds.gates.direct import direct_hop
from gtm.xds.gates.gate import GATE_PREFIX, Gate, GatePosition, unavailable_listener
from gtm.xds.gates.idle_checks import idle_interval_s
from gtm.xds.gates.service_resources import ServiceResources
from gtm.xds.leader.clusters import is_local_session_stat
from gtm.xds.leader.orders import LeaderChecks
from gtm.xds.leader.roles import role_routes
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, Resource, XdsSnapshot, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.endpoints import empty_assignment


@dataclass(frozen=True, slots=True, kw_only=True)
class GateOrder:
    """The agent's order for the gates of one service."""

    change_id: str
    destination: str = ""
    """The peer cluster or `LOCAL_ZONE` that gets new traffic. Empty if all are closed."""
    may_open: bool = True
    """If false, the destination's gate stays open if it is open, but does not open."""
    in_grace: bool = False
    """The connections through the other gates may continue."""
    omit_unhealthy: bool = False
    checks: LeaderChecks = field(default_factory=LeaderChecks)

    @property
    def follows_leader(self) -> bool:
        """Whether Envoy chooses the destination. `destination` then only says what the agent expects."""
        return self.checks.candidates is not None

    @property
    def keeps_local_sessions(self) -> bool:
        allowed = {self.destination, *(candidate.cluster for candidate in self.checks.candidates or ())}
        return self.in_grace or names.LOCAL_ZONE in allowed

    def position(self, gate: Gate) -> GatePosition:
        if self.checks.candidates and gate.destination != names.LOCAL_ZONE:
            return GatePosition.UNCHANGED
        if gate.destination == self.destination:
            return GatePosition.OPEN if self.may_open else GatePosition.UNCHANGED
        return GatePosition.UNCHANGED if self.in_grace else GatePosition.CLOSED


GateOrders = Mapping[ServiceKey, GateOrder]


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalGateState:
    """An Envoy's access to the local endpoints of a service, as its counters show it."""

    is_open: bool
    connections: int
    ungated_connections: int

    @property
    def is_closed_and_idle(self) -> bool:
        return not (self.is_open or self.connections or self.ungated_connections)


class EnvoyGates:
    """The gates of one Envoy. `nonce` keeps its versions distinct from those of an earlier session."""

    def __init__(self, node_id: str, nonce: str) -> None:
        self._node_id = node_id
        self._nonce = nonce
        self._serial = 0
        self._orders: GateOrders = {}
        self._closed_gates: frozenset[str] = frozenset()
        self._states: dict[ServiceKey, LocalGateState] = {}
        self._source_clusters: Mapping[str, Resource] | None = None
        self._originals: dict[ServiceKey, list[Resource]] = {}
        self._services: dict[ServiceKey, ServiceResources] = {}
        self._idle_gates: set[ServiceKey] = set()
        """The services that follow their leader, and whose gates carry no session from an earlier mode."""
        self._ready_addresses: dict[ServiceKey, frozenset[str]] = {}
        """The hosts that each service's direct hop was last seen to accept."""
        self._added: dict[str, dict[str, Resource]] = {}
        self._built_version = ""
        self._is_settled = False
        self.min_check_interval_s = 0.0
        """Above 0 only while the Envoy has many gates and has carried out all orders."""

    @property
    def version(self) -> str:
        return f"{self._nonce}.{self._serial}"

    @property
    def needs_counters(self) -> bool:
        """Whether the Envoy has yet to show that it has carried out all orders."""
        return bool(self._services) and not self._is_settled

    def state(self, service: ServiceKey) -> LocalGateState | None:
        """Return the state under the service's current order, or None if the Envoy has not reported it."""
        return self._states.get(service)

    def set_orders(self, orders: GateOrders) -> None:
        """Replace the orders. Call `apply` afterwards."""
        if orders.keys() != self._orders.keys():
            self._source_clusters = None
        self._states = {
            key: state for key, state in self._states.items() if orders.get(key) == self._orders[key]
        }
        self._orders = orders
        self._idle_gates = set()
        self._start_version()

    def forget_counters(self) -> None:
        """Discard the evidence, because the Envoy may have restarted or used another agent."""
        self._states = {}
        self._is_settled = False
        self.min_check_interval_s = 0.0

    def refresh_counters(self) -> None:
        """Ask for the counters again, because an Envoy that follows a leader changes without an order."""
        self._is_settled = False

    def record(self, counters: GateCounters) -> bool:
        """Take the Envoy's counters, and return whether `apply` now has another result."""
        closed = frozenset(name for name, is_open in counters.is_open.items() if not is_open)
        moved, self._closed_gates = closed ^ self._closed_gates, closed
        if any(
            gate.name in moved and gate.destination == self._orders[gate.service].destination
            for gate in self._positions()
        ):
            self._start_version()
            return True
        if counters.version == self.version:
            self._states = {
                key: state
                for key, service in self._services.items()
                if (state := _local_state(key, service, counters))
            }
            ready_before, self._ready_addresses = self._ready_addresses, self._read_direct_hops(counters)
            self._is_settled = self._has_obeyed(counters)
            if self._is_settled:
                checks = (order.checks for order in self._orders.values())
                self.min_check_interval_s = idle_interval_s(len(self._positions()), checks)
            self._idle_gates = {
                key
                for key, service in self._services.items()
                if service.gated
                and service.checks.candidates is not None
                and not any(name.startswith(f"{GATE_PREFIX}{key}|") for name in counters.connections)
            }
            if self._idle_gates:
                self._start_version()
                return True
            return self._ready_addresses != ready_before
        return False

    def apply(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """Return the snapshot with the gates, and with only the endpoints that the orders allow."""
        if not self._orders:
            self._services = {}
            return snapshot
        if snapshot.of(CLUSTER) is not self._source_clusters or self._built_version != self.version:
            self._update_clusters(snapshot)
        endpoints = {**snapshot.of(ENDPOINT), **self._added[ENDPOINT]}
        for key, service in self._services.items():
            order = self._orders[key]
            if order.follows_leader or service.gated is None:
                for original in service.originals:
                    endpoints.pop(original.name, None)
                continue
            direct_addresses = self._allowed_direct_addresses(key) & self._ready_addresses.get(
                key, frozenset()
            )
            for cluster in service.gated.clusters:
                is_local = order.destination == names.LOCAL_ZONE
                gate = cluster.local_gate if is_local else Gate(key, order.destination)
                # A closed gate resets connections. Callers get a proper response until it has opened.
                is_usable = gate in service.gated.gates and gate.name not in self._closed_gates
                endpoints[cluster.name] = gated_endpoints(
                    cluster,
                    gate if is_usable else None,
                    snapshot.of(ENDPOINT),
                    omit_unhealthy=order.omit_unhealthy,
                    has_leader_check=order.checks.endpoints is not None,
                    direct_addresses=direct_addresses,
                )
        routes = position_routes(self._positions(), self._node_id, self.version)
        resources = {
            **snapshot.resources,
            CLUSTER: self._added[CLUSTER],
            ENDPOINT: endpoints,
            LISTENER: {**self._added[LISTENER], **snapshot.of(LISTENER)},
            ROUTE: {**snapshot.of(ROUTE), **self._added[ROUTE], routes.name: routes},
        }
        return replace(snapshot, resources=resources)

    def apply_without_gates(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """For an Envoy that cannot have gates, only remove the endpoints of the closed services."""
        closed = {key: order for key, order in self._orders.items() if not _is_usable_without_gates(order)}
        if not closed:
            return snapshot
        endpoints = dict(snapshot.of(ENDPOINT))
        for clusters in clusters_by_service(snapshot, closed).values():
            for cluster in clusters:
                endpoints[cluster.name] = make_resource(
                    ENDPOINT, cluster.name, empty_assignment(cluster.name)
                )
        return replace(snapshot, resources={**snapshot.resources, ENDPOINT: endpoints})

    def _start_version(self) -> None:
        self._serial += 1
        self._is_settled = False
        self.min_check_interval_s = 0.0

    def _positions(self) -> dict[Gate, GatePosition]:
        return {
            gate: self._orders[key].position(gate)
            for key, service in self._services.items()
            if key in self._orders and service.gated
            for gate in service.gated.gates
        }

    def _allowed_direct_addresses(self, key: ServiceKey) -> frozenset[str]:
        """Only the gate keeps a new Envoy closed, so bypassing it needs the permission to open."""
        may_open = self._orders[key].position(Gate(key, names.LOCAL_ZONE)) is GatePosition.OPEN
        return self._services[key].direct_addresses if may_open else frozenset()

    def _read_direct_hops(self, counters: GateCounters) -> dict[ServiceKey, frozenset[str]]:
        """A direct hop resets connections to a host until it has checked it, so they use the gate first."""
        return {
            key: addresses
            for key in self._services
            if (addresses := self._allowed_direct_addresses(key))
            and counters.healthy_hosts.get(direct_hop(key), 0) >= len(addresses)
        }

    def _has_obeyed(self, counters: GateCounters) -> bool:
        return all(
            position is GatePosition.UNCHANGED
            or counters.is_open.get(gate.name) == (position is GatePosition.OPEN)
            for gate, position in self._positions().items()
        ) and all(
            key in self._states
            and _is_expected(self._states[key], self._orders[key])
            and (key in self._ready_addresses or not self._allowed_direct_addresses(key))
            for key in self._services
        )

    def _update_clusters(self, snapshot: XdsSnapshot) -> None:
        if snapshot.of(CLUSTER) is not self._source_clusters:
            self._source_clusters = snapshot.of(CLUSTER)
            self._originals = clusters_by_service(snapshot, self._orders)
        socket = control_socket_path(self._node_id, snapshot)
        services = {key: self._service_resources(key, socket) for key in self._originals}
        if services != self._services:
            self._services = services
            self._start_version()
        self._built_version = self.version
        routes = role_routes(host for service in services.values() for host in service.role_hosts)
        resources = [unavailable_listener(), *control_resources(socket), *([routes] if services else [])]
        for service in services.values():
            resources += service.resources
        added = {CLUSTER: dict(snapshot.of(CLUSTER)), ENDPOINT: {}, LISTENER: {}, ROUTE: {}}
        for resource in resources:
            added[resource.type_url][resource.name] = resource
        if added[CLUSTER] == self._added.get(CLUSTER):
            added[CLUSTER] = self._added[CLUSTER]  # Later stages skip a mapping that they have seen.
        self._added = added

    def _service_resources(self, key: ServiceKey, socket: str) -> ServiceResources:
        order, originals, previous = self._orders[key], tuple(self._originals[key]), self._services.get(key)
        has_gates = not order.follows_leader or (previous and previous.gated and key not in self._idle_gates)
        is_remote = order.destination not in ("", names.LOCAL_ZONE)
        service = ServiceResources(
            key=key,
            originals=originals,
            gated=gate_service(key, originals, is_remote=is_remote) if has_gates else None,
            checks=order.checks,
            keeps_local_sessions=order.keeps_local_sessions,
            control_socket=socket,
        )
        return previous if previous and previous == service else service


def _is_usable_without_gates(order: GateOrder) -> bool:
    """Such an Envoy cannot follow a leader either, so it uses the recorded cluster."""
    if order.checks.candidates and order.checks.candidates[0].cluster != names.LOCAL_ZONE:
        return True
    return bool(order.destination and order.may_open)


def _is_expected(state: LocalGateState, order: GateOrder) -> bool:
    if order.destination != names.LOCAL_ZONE:
        return state.is_closed_and_idle
    return state.is_open or not order.follows_leader


def clusters_by_service(
    snapshot: XdsSnapshot, services: Collection[ServiceKey]
) -> dict[ServiceKey, list[Resource]]:
    """Return the Envoy clusters of these services that have load assignments."""
    clusters: dict[ServiceKey, list[Resource]] = {}
    for name in sorted(snapshot.of(ENDPOINT).keys() & snapshot.of(CLUSTER).keys()):
        if (key := names.service_of(name)) in services:
            clusters.setdefault(key, []).append(snapshot.of(CLUSTER)[name])
    return clusters


def control_socket_path(node_id: str, snapshot: XdsSnapshot) -> str:
    """Return an abstract socket that differs between the Envoys of one network namespace."""
    listeners = snapshot.of(LISTENER)
    first = next((listeners[name].body for name in sorted(names.ListenerName) if name in listeners), b"")
    address = Listener.FromString(first).address.socket_address
    unique = hashlib.sha256(f"{node_id} {address.address} {address.port_value}".encode()).hexdigest()
    return f"@gtm-gates-{unique[:16]}"


def _local_state(key: ServiceKey, service: ServiceResources, counters: GateCounters) -> LocalGateState | None:
    if service.gated and service.checks.candidates is None:
        entrances = {cluster.local_gate.name for cluster in service.gated.clusters}
    else:
        entrances = {name for name in counters.is_open if is_local_session_stat(key, name)}
    if not entrances or not entrances <= counters.is_open.keys():
        return None
    if not service.keeps_local_sessions:
        # A healthy direct hop delays the confirmation of closing, but never gives the permission to open.
        entrances |= {direct_hop(key)} & counters.is_open.keys()
    prefix = Gate(key, names.LOCAL_ZONE).name  # It also matches the direct hop and removed limiters' gates.
    ungated = gate_service(key, service.originals, is_remote=False).ungated_stat_names
    return LocalGateState(
        is_open=any(counters.is_open[name] for name in entrances),
        connections=sum(
            count
            for name, count in counters.connections.items()
            if name.startswith(prefix) or is_local_session_stat(key, name)
        ),
        ungated_connections=sum(counters.connections.get(name, 0) for name in ungated),
    )
