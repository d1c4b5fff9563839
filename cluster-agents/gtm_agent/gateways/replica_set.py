# SPDX-License-Identifier: Apache-2.0
"""Tracks the Envoy replicas of one gateway, which share an address and a configuration.

Each replica has its own session (gtm_agent.gateways.session), so a slow or NACKing replica delays no other.
"""

import operator
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial, reduce

import msgspec

from gtm.model.report import BbrState, GatewayStatus, SideTraffic
from gtm.xds.gates.envoy_gates import GateOrders
from gtm.xds.gateway.attempt_stats import can_count_attempts
from gtm.xds.gateway.drill_faults import FaultRuntimeValues
from gtm.xds.nack.recovery import NackRecoveryState
from gtm.xds.pipeline import add_runtime_layer
from gtm.xds.protocol.client_status import ClientStatus
from gtm.xds.resource import XdsSnapshot
from gtm.xds.resources.cluster.response_windows import ResponseWindows
from gtm.xds.server.load_reports import GatewayLoad
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm_agent.gateways.denials import services_by_denial
from gtm_agent.gateways.session import GatewaySession, ServicesByListener

_MAX_BUSY_SERVICES = 100
"""How many services a status lists during a drain of the whole cluster, which keeps its record small."""


def gateway_of(node_id: str) -> str:
    """Return the gateway of a node ID: `eu-gw` for both `eu-gw` and `eu-gw.7d9f`."""
    return node_id.partition(".")[0]


class GatewayReplicas:
    """The replicas of one gateway. Calls `on_change` when `serving` or `status` changes.

    A disconnected replica is forgotten unless it is the last one.
    """

    def __init__(self, gateway_name: str, snapshots: SnapshotCache, on_change: Callable[[], None]) -> None:
        self.name = gateway_name
        self._snapshots = snapshots
        self._on_change = on_change
        self._target: XdsSnapshot | None = None
        self._withheld_reason = ""
        self._gate_orders: GateOrders = {}
        self._response_windows: ResponseWindows = {}
        self._pending_extensions: dict[str, frozenset[str]] = {}
        self._injected_faults: FaultRuntimeValues = {}
        self._published: dict[str, XdsSnapshot] = {}
        self._drain_scopes: frozenset[str] = frozenset()
        self._backend_traffic: dict[str, Mapping[str, SideTraffic]] = {}
        self._sessions = {gateway_name: self._open_session(gateway_name)}

    @property
    def serving(self) -> ServicesByListener:
        """Return the services that every replica serves, because a client can reach any replica."""
        distinct = {session.serving for session in self._sessions.values()}
        if len(distinct) == 1:
            return distinct.pop()
        return ServicesByListener(
            ingress=frozenset.intersection(*(served.ingress for served in distinct)),
            public=frozenset.intersection(*(served.public for served in distinct)),
        )

    @property
    def extensions(self) -> dict[str, frozenset[str]]:
        """Return the extensions of each connected replica, by node ID."""
        return {node_id: session.extensions for node_id, session in self.connected_sessions.items()}

    @property
    def connected_sessions(self) -> dict[str, GatewaySession]:
        return {node_id: session for node_id, session in self._sessions.items() if session.status.connected}

    @property
    def lacks_signals(self) -> bool:
        """Return whether a connected replica reports no signals."""
        return any(session.lacks_signals for session in self._sessions.values())

    @property
    def egress_hosts(self) -> frozenset[str]:
        """Return the egress hosts that at least one replica serves."""
        return frozenset().union(*(session.egress_hosts for session in self._sessions.values()))

    @property
    def status(self) -> GatewayStatus:
        """Return the status of the worst replica, with the remaining traffic of all replicas."""
        statuses = [session.status for session in self._sessions.values()]
        worst = min(statuses, key=_worst_first_key)
        ejected = reduce(operator.or_, (Counter(status.ejected) for status in statuses))
        return msgspec.structs.replace(
            worst,
            remaining=_sum_traffic_by_listener([status.remaining for status in statuses]),
            ejected=dict(sorted(ejected.items())),
            old_bootstrap=any(status.old_bootstrap for status in statuses),
            wasm_can_crash=any(status.wasm_can_crash for status in statuses),
            envoy_releases=tuple(sorted({each for status in statuses for each in status.envoy_releases})),
            counts_responses=all(status.counts_responses for status in statuses if status.connected),
            logs_handshakes=all(status.logs_handshakes for status in statuses),
            backend_traffic=self._drained_traffic(),
            workers=max(status.workers for status in statuses),
            memory_limit_mib=min(filter(None, (status.memory_limit_mib for status in statuses)), default=0),
            bbr=min((status.bbr for status in statuses), key=list(BbrState).index),
            denied_ports=tuple(sorted({port for status in statuses for port in status.denied_ports})),
            denied_services=services_by_denial(
                (denial, service)
                for status in statuses
                for denial, services in status.denied_services.items()
                for service in services
            ),
        )

    def _drained_traffic(self) -> dict[str, SideTraffic]:
        """Sum the traffic of each drain. The result is empty if a replica has not reported."""
        if self._sessions.keys() - self._backend_traffic.keys():
            return {}
        reports = self._backend_traffic.values()
        scopes = self._drain_scopes
        if "" in scopes:
            # `gtm drain --wait` subtracts the services that are bound to this cluster from the total.
            scopes = scopes.union(sorted(set[str]().union(*reports))[:_MAX_BUSY_SERVICES])
        return {
            scope: _total(
                [
                    traffic
                    for report in reports
                    for service, traffic in report.items()
                    if scope in ("", service)
                ]
            )
            for scope in sorted(scopes)
        }

    @property
    def nack_state(self) -> NackRecoveryState:
        """Return the ACK and NACK history of the oldest replica."""
        return next(iter(self._sessions.values())).nack_state

    @property
    def is_synced(self) -> bool:
        """Return whether every replica is synced, including routes, which Envoy requests last."""
        status = self.status
        return status.applied_digest == status.wanted_digest and "RouteConfiguration" in status.versions

    @property
    def awaits_policies(self) -> bool:
        return any(session.awaits_policies for session in self._sessions.values())

    def restore_accepted(self, last_accepted: XdsSnapshot) -> None:
        """Restore the last known good resources from a previous run."""
        for session in self._sessions.values():
            session.nack_state = NackRecoveryState(acked_resources=last_accepted.resources)

    def restore_serving(self, served_services: ServicesByListener) -> None:
        """Use the previous run's served services until the gateway reports its own."""
        for session in self._sessions.values():
            session.restore_serving(served_services)

    def set_target(self, target_snapshot: XdsSnapshot) -> None:
        self._target = target_snapshot
        for session in self._sessions.values():
            session.set_target(target_snapshot)

    def set_gate_orders(self, orders: GateOrders) -> None:
        self._gate_orders = orders
        for session in self._sessions.values():
            session.set_gate_orders(orders)

    def set_response_windows(self, windows: ResponseWindows) -> None:
        self._response_windows = windows
        for session in self._sessions.values():
            session.set_response_windows(windows)

    def set_extensions(self, node_id: str, envoy_extensions: frozenset[str]) -> None:
        """Record an Envoy's extensions before it receives any configuration."""
        if node_id in self._sessions:
            self._sessions[node_id].set_extensions(envoy_extensions)
        else:
            self._pending_extensions[node_id] = envoy_extensions

    def set_withheld_reason(self, reason: str) -> None:
        """Record why all or part of an assignment is withheld. An empty string clears the reason."""
        self._withheld_reason = reason
        for session in self._sessions.values():
            session.set_withheld_reason(reason)

    def set_faults(self, runtime_settings: FaultRuntimeValues) -> None:
        """Set the faults that every replica injects for a drill. Empty settings clear them."""
        if runtime_settings != self._injected_faults:
            self._injected_faults = runtime_settings
            for node_id, snapshot in self._published.items():
                self._publish(node_id, snapshot)

    def record_status(self, node_id: str, client_status: ClientStatus) -> None:
        """Process an Envoy's ACK, NACK, connection or disconnection."""
        if not client_status.connected:
            self._backend_traffic.pop(node_id, None)
        if node_id not in self._sessions:
            if not client_status.connected:
                return
            self._add_replica(node_id)
        self._sessions[node_id].record_status(client_status)
        connected = [name for name, session in self._sessions.items() if session.status.connected]
        if connected:
            self._forget([name for name in self._sessions if name not in connected])

    def record_traffic(self, node_id: str, traffic_by_listener: Mapping[str, SideTraffic]) -> None:
        """Record an Envoy's connections and requests by listener."""
        if node_id in self._sessions:
            self._sessions[node_id].record_traffic(traffic_by_listener)

    def set_drain_scopes(self, scopes: frozenset[str]) -> None:
        """Set the drained services, whose traffic the status reports. '' means the whole cluster."""
        if scopes != self._drain_scopes:
            self._drain_scopes = scopes
            self._on_change()

    def record_backend_traffic(self, node_id: str, traffic_by_service: Mapping[str, SideTraffic]) -> None:
        """Record an Envoy's traffic to local endpoints, unless that Envoy cannot count all of it."""
        extensions = self.extensions.get(node_id, frozenset())
        if can_count_attempts(extensions):
            self._backend_traffic[node_id] = traffic_by_service
            if self._drain_scopes:
                self._on_change()

    def record_ejected(self, node_id: str, ejected_by_service: Mapping[str, int]) -> None:
        """Record the number of endpoints that one Envoy has ejected, by service."""
        if node_id in self._sessions:
            self._sessions[node_id].record_ejected(ejected_by_service)

    def record_workers(self, node_id: str, workers: int) -> None:
        if node_id in self._sessions:
            self._sessions[node_id].record_workers(workers)

    def record_denials(self, node_id: str, load: GatewayLoad) -> None:
        if node_id in self._sessions:
            self._sessions[node_id].record_denials(load)

    def rejected_resources(self, node_id: str) -> Mapping[tuple[str, str], str]:
        """Return the NACK message of each replaced resource of an Envoy, by type and name."""
        return self._sessions[node_id].rejected_resources if node_id in self._sessions else {}

    def has_replica(self, node_id: str) -> bool:
        return node_id in self._sessions

    def close(self) -> None:
        for session in self._sessions.values():
            session.close()

    def _open_session(self, node_id: str) -> GatewaySession:
        return GatewaySession(node_id, partial(self._publish, node_id), self._on_change)

    def _publish(self, node_id: str, snapshot: XdsSnapshot) -> None:
        self._published[node_id] = snapshot
        gates = self._sessions[node_id].gates
        self._snapshots.publish(node_id, add_runtime_layer(snapshot, self._injected_faults, gates))

    def _add_replica(self, node_id: str) -> None:
        """Add a replica. Until it reports, assume that it serves the same services as the others, because it
        gets clients as soon as its listeners open.
        """
        session = self._open_session(node_id)
        # It may be a newer Envoy, so offer it the resources that the others rejected.
        session.nack_state = NackRecoveryState(acked_resources=self.nack_state.acked_resources)
        session.restore_serving(self.serving)
        session.set_extensions(self._pending_extensions.pop(node_id, frozenset()))
        session.set_withheld_reason(self._withheld_reason)
        session.set_gate_orders(self._gate_orders)
        session.set_response_windows(self._response_windows)
        self._sessions[node_id] = session
        if self._target is not None:
            session.set_target(self._target)

    def _forget(self, node_ids: Iterable[str]) -> None:
        for node_id in node_ids:
            self._sessions.pop(node_id).close()
            self._published.pop(node_id, None)
            self._snapshots.withdraw(node_id)
            self._on_change()


def _sum_traffic_by_listener(replica_traffic: Sequence[Mapping[str, SideTraffic]]) -> dict[str, SideTraffic]:
    """Sum the traffic by listener. The result is empty if a replica has not reported."""
    if not all(replica_traffic):
        return {}
    totals = {}
    for listener in sorted({listener for by_listener in replica_traffic for listener in by_listener}):
        samples = [by_listener[listener] for by_listener in replica_traffic if listener in by_listener]
        totals[listener] = _total(samples)
    return totals


def _total(samples: Sequence[SideTraffic]) -> SideTraffic:
    return SideTraffic(
        connections=sum(traffic.connections for traffic in samples),
        streams=sum(traffic.streams for traffic in samples),
        requests_per_second=round(sum((traffic.requests_per_second for traffic in samples), 0.0), 2),
    )


def _worst_first_key(status: GatewayStatus) -> tuple[bool, bool, float]:
    """Return a sort key that puts the worst first: NACKing, behind, then synced; oldest first."""
    return not status.nacks, status.applied_digest == status.wanted_digest, status.since_s
