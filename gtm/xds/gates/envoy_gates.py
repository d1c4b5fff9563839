# SPDX-License-Identifier: Apache-2.0
"""Adds the gates to one Envoy's snapshots, and compares that Envoy's counters with the agent's orders."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, replace

from envoy.config.listener.v3.listener_pb2 import Listener

from gtm.model.ids import ServiceKey
from gtm.xds.gates.clusters import GatedService, gate_service, gated_endpoints
from gtm.xds.gates.control import GateCounters, control_resources, position_routes
from gtm.xds.gates.gate import Gate, GatePosition, gate_resources, unavailable_listener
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

    def position(self, gate: Gate) -> GatePosition:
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
        self._services: dict[ServiceKey, GatedService] = {}
        self._clusters: Mapping[str, Resource] = {}
        self._listeners: Mapping[str, Resource] = {}
        self._is_settled = False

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
        self._start_version()

    def forget_counters(self) -> None:
        """Discard the evidence, because the Envoy may have restarted or used another agent."""
        self._states = {}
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
            self._is_settled = self._has_obeyed(counters)
        return False

    def apply(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """Return the snapshot with the gates, and with only the endpoints that the orders allow."""
        if not self._orders:
            self._services = {}
            return snapshot
        if snapshot.of(CLUSTER) is not self._source_clusters:
            self._update_clusters(snapshot)
        endpoints = dict(snapshot.of(ENDPOINT))
        for key, service in self._services.items():
            order = self._orders[key]
            for cluster in service.clusters:
                is_local = order.destination == names.LOCAL_ZONE
                gate = cluster.local_gate if is_local else Gate(key, order.destination)
                # A closed gate resets connections. Callers get a proper response until it has opened.
                is_usable = gate in service.gates and gate.name not in self._closed_gates
                endpoints[cluster.name] = gated_endpoints(
                    cluster,
                    gate if is_usable else None,
                    snapshot.of(ENDPOINT),
                    omit_unhealthy=order.omit_unhealthy,
                )
        routes = position_routes(self._positions(), self._node_id, self.version)
        resources = {
            **snapshot.resources,
            CLUSTER: self._clusters,
            ENDPOINT: endpoints,
            LISTENER: {**self._listeners, **snapshot.of(LISTENER)},
            ROUTE: {**snapshot.of(ROUTE), routes.name: routes},
        }
        return replace(snapshot, resources=resources)

    def apply_without_gates(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        """For an Envoy that cannot have gates, only remove the endpoints of the closed services."""
        closed = {
            key: order for key, order in self._orders.items() if not (order.destination and order.may_open)
        }
        if not closed:
            return snapshot
        endpoints = dict(snapshot.of(ENDPOINT))
        for clusters in _clusters_by_service(snapshot, closed).values():
            for cluster in clusters:
                endpoints[cluster.name] = make_resource(
                    ENDPOINT, cluster.name, empty_assignment(cluster.name)
                )
        return replace(snapshot, resources={**snapshot.resources, ENDPOINT: endpoints})

    def _start_version(self) -> None:
        self._serial += 1
        self._is_settled = False

    def _positions(self) -> dict[Gate, GatePosition]:
        return {
            gate: self._orders[key].position(gate)
            for key, service in self._services.items()
            if key in self._orders
            for gate in service.gates
        }

    def _has_obeyed(self, counters: GateCounters) -> bool:
        return all(
            position is GatePosition.UNCHANGED
            or counters.is_open.get(gate.name) == (position is GatePosition.OPEN)
            for gate, position in self._positions().items()
        ) and all(
            key in self._states
            and (self._orders[key].destination == names.LOCAL_ZONE or self._states[key].is_closed_and_idle)
            for key in self._services
        )

    def _update_clusters(self, snapshot: XdsSnapshot) -> None:
        self._source_clusters = snapshot.of(CLUSTER)
        services = {
            key: gate_service(key, tuple(clusters))
            for key, clusters in _clusters_by_service(snapshot, self._orders).items()
        }
        if services != self._services:
            self._services = services
            self._start_version()
        socket = _control_socket(self._node_id, snapshot)
        added = [unavailable_listener(), *control_resources(socket)]
        for service in services.values():
            added += service.resources
            added += [resource for gate in service.gates for resource in gate_resources(gate, socket)]
        self._listeners = {resource.name: resource for resource in added if resource.type_url == LISTENER}
        clusters = {resource.name: resource for resource in added if resource.type_url == CLUSTER}
        self._clusters = {**snapshot.of(CLUSTER), **clusters}


def _clusters_by_service(snapshot: XdsSnapshot, orders: GateOrders) -> dict[ServiceKey, list[Resource]]:
    clusters: dict[ServiceKey, list[Resource]] = {}
    for name in sorted(snapshot.of(ENDPOINT).keys() & snapshot.of(CLUSTER).keys()):
        if (key := names.service_of(name)) in orders:
            clusters.setdefault(key, []).append(snapshot.of(CLUSTER)[name])
    return clusters


def _control_socket(node_id: str, snapshot: XdsSnapshot) -> str:
    """Return an abstract socket that differs between the Envoys of one network namespace."""
    listeners = snapshot.of(LISTENER)
    first = next((listeners[name].body for name in sorted(names.ListenerName) if name in listeners), b"")
    address = Listener.FromString(first).address.socket_address
    unique = hashlib.sha256(f"{node_id} {address.address} {address.port_value}".encode()).hexdigest()
    return f"@gtm-gates-{unique[:16]}"


def _local_state(key: ServiceKey, service: GatedService, counters: GateCounters) -> LocalGateState | None:
    gates = {cluster.local_gate.name for cluster in service.clusters}
    if not gates <= counters.is_open.keys():
        return None
    prefix = Gate(key, names.LOCAL_ZONE).name  # It also matches the gates of limiters that were removed.
    return LocalGateState(
        is_open=any(counters.is_open[name] for name in gates),
        connections=sum(count for name, count in counters.connections.items() if name.startswith(prefix)),
        ungated_connections=sum(counters.connections.get(name, 0) for name in service.ungated_stat_names),
    )
