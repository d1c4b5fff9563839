# SPDX-License-Identifier: Apache-2.0
"""Opens and closes the cluster for single-active services, and reports what its gateways confirm (ADR 0046).

The assignment, the stored record and the service's health check can each close the cluster. Opening needs all
three. The leader and a standby both run this.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

import structlog

from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster, GateReport
from gtm.runtime.waiting import wait_for_event
from gtm.xds.gates.envoy_gates import GateOrder, GateOrders, LocalGateState
from gtm.xds.leader.orders import LeaderChecks
from gtm.xds.resource import ENDPOINT, Resource, XdsSnapshot
from gtm.xds.resources.names import LOCAL_ZONE
from gtm.xds.resources.single_active import ActiveDecision, Decisions, update_decisions
from gtm_agent.gateways.active_records import ActiveRecords
from gtm_agent.gateways.leader_orders import LeaderOrders
from gtm_agent.gateways.open_replicas import OpenReplicas
from gtm_agent.gateways.replica_set import GatewayReplicas, gateway_of
from gtm_agent.settings import AgentSettings, GatewaySettings

_log = structlog.get_logger()

_MAX_NAMED_REPLICAS = 20
_REFRESH_INTERVAL_S = 1.0
"""Changes of the gateways' pods and of the known lineages have no event."""

_StatesByNode = Mapping[str, LocalGateState | None]


class GateController:
    """Calls `on_reports` with the services whose entry in `reports` has changed.

    `count_pods` returns the number of pods behind a Kubernetes Service, or 0 if it knows none. `list_pods`
    returns their names.
    """

    def __init__(
        self,
        settings: AgentSettings,
        replicas_by_gateway: Mapping[str, GatewayReplicas],
        passes_health_check: Callable[[ServiceKey], bool],
        count_pods: Callable[[ServiceKey], int],
        on_reports: Callable[[Iterable[ServiceKey]], None],
        *,
        list_pods: Callable[[ServiceKey], Collection[str]] = lambda _: (),
        leader_orders: LeaderOrders | None = None,
    ) -> None:
        self._settings = settings
        self._leader_orders = leader_orders or LeaderOrders(settings)
        self._replicas = replicas_by_gateway
        self._passes_health_check = passes_health_check
        self._count_pods = count_pods
        self._list_pods = list_pods
        self._on_reports = on_reports
        self._load_assignments: Mapping[str, Resource] = {}
        self._decisions: Decisions = {}
        self._epoch = 0
        self._served: dict[ServiceKey, str] = {}
        """The change under which a gateway was seen open. It is not saved, so that a reboot needs proof."""
        self._orders: GateOrders = {}
        self._obstacles: dict[ServiceKey, str] = {}
        self._grace_ends_s: dict[ServiceKey, float] = {}
        self._changed = asyncio.Event()
        self.open_replicas = OpenReplicas(settings.state_dir)
        self.records = ActiveRecords(settings.cluster, self.update_orders)
        self.reports: dict[ServiceKey, GateReport] = {}

    def set_assignment(self, assignment: XdsSnapshot) -> bool:
        """Take an assignment's decisions, and return whether they changed.

        Call this before the gateways get the assignment.
        """
        before = self._decisions
        self._decisions = update_decisions(before, self._load_assignments, assignment.of(ENDPOINT))
        self._load_assignments = assignment.of(ENDPOINT)
        self._leader_orders.set_assignment(assignment, self._decisions)
        self._epoch = assignment.position.epoch
        self.update_orders()
        return self._decisions != before

    def gateways_changed(self) -> None:
        if self._orders or self.reports:
            self._changed.set()

    def update_orders(self) -> None:
        """Give the gateways the orders that follow from the current inputs."""
        self._obstacles = {}
        self._served = {key: order.change_id for key, order in self._orders.items() if self._has_served(key)}
        orders = {key: self._order(key, decision) for key, decision in self._decisions.items()}
        self._grace_ends_s = {key: self._grace_ends_s[key] for key, order in orders.items() if order.in_grace}
        if orders != self._orders:
            self._orders = orders
            for replicas in self._replicas.values():
                replicas.set_gate_orders(orders)
        self.gateways_changed()

    async def run(self) -> None:
        """End grace periods and update the reports, until cancelled."""
        while True:
            self.update_orders()
            self._changed.clear()
            if self._orders or self.reports:
                self._update_reports()
            waits_s = [end_s - time.monotonic() for end_s in self._grace_ends_s.values()]
            await wait_for_event(
                self._changed, min([_REFRESH_INTERVAL_S, *waits_s]) if self._orders else None
            )

    def _order(self, key: ServiceKey, decision: ActiveDecision) -> GateOrder:
        checks = self._leader_orders.checks(key, decision)
        if checks.candidates is None:
            return replace(self._gate_order(key, decision), checks=checks)
        return self._leader_order(key, decision.active, checks)

    def _leader_order(self, key: ServiceKey, active: ActiveCluster, checks: LeaderChecks) -> GateOrder:
        """Gateways that follow the leader need no permission (ADR 0048)."""
        order = GateOrder(change_id=active.change_id, checks=checks)
        if not checks.candidates:
            return replace(order, in_grace=self._is_in_grace(key, active.grace_s))
        leads = order.keeps_local_sessions and checks.endpoints and self._passes_health_check(key)
        closed = [node for node, state in self._states(key).items() if leads and state and not state.is_open]
        self._obstacles[key] = self._leader_orders.disagreement(key, closed)
        self._leader_orders.refresh_counters(
            session.gates
            for replicas in self._replicas.values()
            for session in replicas.connected_sessions.values()
        )
        return replace(order, destination=LOCAL_ZONE) if leads else order

    def _gate_order(self, key: ServiceKey, decision: ActiveDecision) -> GateOrder:
        active, record = decision.active, self.records.get(key)
        if decision.is_local and record and (record.switchover or record.cluster != active.cluster):
            grace_s = record.switchover.grace_s if record.switchover else 0.0
            active = ActiveCluster(change_id=record.change_id, grace_s=grace_s)
        order = GateOrder(change_id=active.change_id, omit_unhealthy=decision.follows_health_check)
        if not active.cluster:
            return replace(order, in_grace=self._is_in_grace(key, active.grace_s))
        if not decision.is_local:
            return replace(order, destination=active.cluster)
        if decision.follows_health_check and not self._passes_health_check(key):
            self._obstacles[key] = "its health check fails"
            return order
        self._obstacles[key] = self._obstacle(key, active)
        return replace(order, destination=LOCAL_ZONE, may_open=not self._obstacles[key])

    def _has_served(self, key: ServiceKey) -> bool:
        """Return whether a gateway has been open under the change of the current order."""
        order = self._orders[key]
        return self._served.get(key) == order.change_id or (
            order.destination == LOCAL_ZONE
            and any(state and state.is_open for state in self._states(key).values())
        )

    def _obstacle(self, key: ServiceKey, active: ActiveCluster) -> str:
        """Return why no closed gateway may open, or ''. A cluster that has kept serving needs no proof."""
        missing_proof = (
            self.records.obstacle(key, active.change_id)
            if active.is_confirmed
            else "an operator has not confirmed the record since a takeover or restore"
        )
        if missing_proof and self._served.get(key) == active.change_id:
            return self.records.revocation(key, active, self._epoch)
        return missing_proof

    def _is_in_grace(self, key: ServiceKey, grace_s: float) -> bool:
        """Start or continue a grace period. It ends early once no local connection is left."""
        previous, now_s = self._orders.get(key), time.monotonic()
        if previous is not None and previous.destination:
            self._grace_ends_s[key] = now_s + grace_s
            return grace_s > 0
        states = self._states(key).values()
        was_active = any(state and state.is_open for state in states)
        is_idle = all(state and not state.connections for state in states)
        return now_s < self._grace_ends_s.get(key, 0.0) and not (was_active and is_idle)

    def _states(self, key: ServiceKey) -> _StatesByNode:
        return {
            node_id: session.gates.state(key)
            for replicas in self._replicas.values()
            for node_id, session in replicas.connected_sessions.items()
        }

    def _update_reports(self) -> None:
        self.open_replicas.replace({str(key): self._possibly_open(key) for key in self._orders})
        before, self.reports = self.reports, {key: self._report(key) for key in self._orders}
        for key, report in self.reports.items():
            if report != before.get(key) and (report.reason or not report.unconfirmed):
                _log.info("gate_changed", service=str(key), is_open=report.is_open, reason=report.reason)
        if changed := [key for key in {*before, *self.reports} if before.get(key) != self.reports.get(key)]:
            self._on_reports(changed)

    def _possibly_open(self, key: ServiceKey) -> frozenset[str]:
        """Return the Envoys that must confirm the next closing, even if they disconnect."""
        destination = self._orders[key].destination
        if destination not in ("", LOCAL_ZONE):
            return frozenset()  # Another cluster has opened, so this cluster was closed or fenced.
        states = self._states(key)
        known = self.open_replicas.by_service.get(str(key), frozenset())
        if destination:
            known = known.union(states)
        else:
            known -= {node_id for node_id, state in states.items() if state and state.is_closed_and_idle}
        # Kubernetes knows which replicas still exist.
        tracked = {gateway.name for gateway in self._settings.gateways if not self._pod_count(gateway)}
        return frozenset(node_id for node_id in known if gateway_of(node_id) in tracked)

    def _pod_count(self, gateway: GatewaySettings) -> int:
        service = gateway.egress_service or gateway.service
        return self._count_pods(ServiceKey.parse(service)) if service else 0

    def _disconnected_replicas(self, key: ServiceKey, connected: Collection[str]) -> set[str]:
        replicas = set(self.open_replicas.by_service[str(key)]).difference(connected)
        for gateway in self._settings.gateways:
            if not gateway.external and (service := gateway.egress_service or gateway.service):
                pods = self._list_pods(ServiceKey.parse(service))
                replicas |= _disconnected_pods(gateway.name, pods, connected)
        return replicas

    def _report(self, key: ServiceKey) -> GateReport:
        order, states = self._orders[key], self._states(key)
        known = [state for state in states.values() if state]
        is_open = order.destination == LOCAL_ZONE and (
            order.may_open or any(state.is_open for state in known)
        )
        disconnected = self._disconnected_replicas(key, states)
        if not is_open:
            states = {**dict.fromkeys(disconnected), **states}
        unconfirmed = []
        for gateway in self._settings.gateways:
            replicas = [state for node_id, state in states.items() if gateway_of(node_id) == gateway.name]
            expected = 1 if is_open else max(1, self._pod_count(gateway))
            if len(replicas) < expected or not all(
                state and (state.is_open if is_open else state.is_closed_and_idle) for state in replicas
            ):
                unconfirmed.append(gateway.name)
        reason = self._obstacles.get(key, "") if unconfirmed or not is_open else ""
        if not (reason or order.destination) and any(state.ungated_connections for state in known):
            reason = "connections from before singleActive was set are still open; restart their clients"
        return GateReport(
            change_id=order.change_id,
            is_open=is_open,
            unconfirmed=tuple(sorted(unconfirmed)),
            reason=reason,
            disconnected_replicas=tuple(sorted(disconnected)[:_MAX_NAMED_REPLICAS]),
        )


def _disconnected_pods(gateway: str, pods: Collection[str], connected: Collection[str]) -> set[str]:
    """Return the node IDs of a gateway's pods that are not connected.

    The chart names each Envoy GATEWAY.POD. Envoys that are not named after their pods can only be counted.
    """
    names = {node_id.partition(".")[2] for node_id in connected if gateway_of(node_id) == gateway}
    prefixes = tuple(pod.partition("-")[0] for pod in pods)
    if len(names) >= len(pods) and not any(name.startswith(prefixes) for name in names):
        return set()
    return {f"{gateway}.{pod}" for pod in pods if pod not in names}
