# SPDX-License-Identifier: Apache-2.0
"""Signed fault injection orders for agents, stored below `drills/_orders/`, and the agents' replies.

An order expires after 30 s unless it is signed again, so agents end their faults even if the drill or all
managers fail.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from gtm.control.drills.kill_switch import decode_entry, entry_at
from gtm.control.manager import Manager
from gtm.drill.forecast import active_agent_clusters
from gtm.drill.records import State
from gtm.identity.spiffe_id import AGENT, DNS, MANAGER, SpiffeId, gateway_id
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import (
    CutFault,
    DrainFault,
    DrillFault,
    SwitchoverFault,
    WithdrawFault,
    agent_fault_name,
)
from gtm.model.document.drill_recovery import RecoveryFault
from gtm.model.drill_order import ORDER_LIFETIME_S, PURPOSE, DrillReport, FaultOrder, FaultOrderResult
from gtm.model.errors import GuardRefused
from gtm.model.world import World
from gtm.store import keys
from gtm.store.protocol import Compare, Delete, Entry, Put
lazy from gtm.identity.signed_text import sign

if TYPE_CHECKING:
    from gtm.identity.sources.svid_files import Identity

_REPLY_TIMEOUT_S = 10.0
_POLL_S = 0.1
_MAX_AGENTS = 100
"""The maximum number of agents for one fault, because etcd allows 128 changes per transaction."""
AllowedFaultsByCluster = Mapping[str, Sequence[str]]
"""The faults that each cluster's agent allows."""


class DrillOrders:
    """Writes one manager's orders and reads the agents' replies."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def allowed_faults(self, spec: DrillPlanSpec, *, is_lab: bool) -> AllowedFaultsByCluster:
        """Return the faults that each agent allows, or nothing if the scenario needs no agent."""
        if not any(agent_fault_name(action.provider, in_lab=is_lab) for action in spec.method):
            return {}
        clusters = list(self._manager.world.clusters())
        reports = await asyncio.gather(*map(self._report, clusters))
        return {name: report.allow for name, report in zip(clusters, reports, strict=True)}

    async def signed_orders(self, state: State) -> list[Put]:
        """Return the signed orders for a drill that enters its first phase."""
        world = self._manager.world
        identity = self._manager.signer()
        orders = _orders_of(state, world)
        if not orders:
            return []
        if identity is None:
            raise GuardRefused("only a manager can have agents inject faults; point --api at one")
        return [
            _signed_order_put(_with_blocked_callers(order, fault, world, identity), identity)
            for order, fault in orders
        ]

    async def renewals(self, state: State) -> tuple[list[Compare], list[Put]]:
        """Sign the drill's orders again, except those that have been removed."""
        revisions = {entry.key: entry.mod_revision for entry in await self.stored_orders(state.id)}
        if not revisions:
            return [], []
        puts = [put for put in await self.signed_orders(state) if put.key in revisions]
        return [Compare(put.key, revisions[put.key]) for put in puts], puts

    async def stored_orders(self, drill_id_filter: str = "") -> list[Entry]:
        """Return the orders in etcd, for one drill or for all."""
        entries = (await self._manager.store.list(keys.drill_orders(""))).entries
        return [entry for entry in entries if entry.key.rpartition("/")[2].startswith(drill_id_filter)]

    async def wait_for_agents(self, state: State) -> tuple[str, ...]:
        """Wait for the agents and return what each did. Raises GuardRefused if one rejects or is silent."""
        deadline = time.monotonic() + _REPLY_TIMEOUT_S
        agent_actions = []
        for order, _ in _orders_of(state, self._manager.world):
            result = await self._wait_for_result(order, deadline)
            if result is None:
                raise GuardRefused(
                    f"{order.cluster}: its agent did not respond to the drill; check its log and its clock"
                )
            if result.refused:
                raise GuardRefused(f"{order.cluster}: its agent rejected the fault: {result.refused}")
            agent_actions.append(f"{order.cluster}: {result.done}")
        return tuple(agent_actions)

    async def _wait_for_result(self, order: FaultOrder, deadline: float) -> FaultOrderResult | None:
        while time.monotonic() < deadline:
            result = (await self._report(order.cluster)).answers.get(order.id)
            if result is not None:
                return result
            await asyncio.sleep(_POLL_S)
        return None

    async def _report(self, cluster: str) -> DrillReport:
        entry = await entry_at(self._manager.store, keys.drill_report(cluster))
        return decode_entry(entry, DrillReport) or DrillReport()  # the agent rewrites an unreadable report


def disallowed_faults(
    world: World, spec: DrillPlanSpec, allowed_faults: AllowedFaultsByCluster, *, is_lab: bool
) -> list[str]:
    """Return an error for each fault that neither a lab nor an agent would inject."""
    errors: list[str] = []
    for action in spec.method:
        fault = action.provider
        if isinstance(fault, DrainFault | WithdrawFault | SwitchoverFault | RecoveryFault):
            continue
        name = agent_fault_name(fault, in_lab=is_lab)
        clusters = _injecting_clusters(fault, world)
        if name is None:
            if not is_lab:
                errors.append(
                    f"{_fault_label(fault)}: needs a lab on this machine, and this fleet is not a lab"
                )
        elif not clusters:
            errors.append(f"{_fault_label(fault)}: name the cluster whose agent should inject it")
        elif len(clusters) > _MAX_AGENTS:
            errors.append(f"{_fault_label(fault)}: {len(clusters)} agents are too many; name a peer")
        errors += [
            f"{_fault_label(fault)}: the agent of {cluster} doesn't allow {name}; "
            "add it to drills.allow in its agent.yaml"
            for cluster in clusters
            if name is not None and name not in allowed_faults.get(cluster, ())
        ]
    return errors


def delete_orders(order_entries: Sequence[Entry]) -> list[Delete]:
    """Return the deletes for these orders, which end their faults immediately."""
    return [Delete(entry.key) for entry in order_entries]


def _fault_label(fault: DrillFault) -> str:
    return f"{fault.fault} {getattr(fault, 'process', '')}".strip()


def _injecting_clusters(fault: DrillFault, world: World) -> list[str]:
    """Return the clusters whose agents inject the fault. A link is cut at both ends."""
    if isinstance(fault, CutFault):
        agent_clusters = active_agent_clusters(world)
        return [name for name in agent_clusters if fault.clusters_cut_off(name, agent_clusters)]
    cluster = getattr(fault, "cluster", None)
    return [cluster] if cluster else []


def _orders_of(state: State, world: World) -> list[tuple[FaultOrder, DrillFault]]:
    now_s = round(time.time(), 3)
    spec = DrillPlanSpec.model_validate(state.scenario)
    orders: list[tuple[FaultOrder, DrillFault]] = []
    for number, action in enumerate(spec.method, start=1):
        if not agent_fault_name(action.provider, in_lab=state.lab):
            continue
        for cluster in _injecting_clusters(action.provider, world):
            order = FaultOrder(
                drill=state.id,
                number=number,
                cluster=cluster,
                fault=action.provider.model_dump(mode="json", by_alias=True, exclude_none=True),
                signed_s=now_s,
                until_s=now_s + ORDER_LIFETIME_S,
            )
            orders.append((order, action.provider))
    return orders


def _with_blocked_callers(
    order: FaultOrder, fault: DrillFault, world: World, manager_identity: Identity
) -> FaultOrder:
    """For a cut link, add the SPIFFE IDs of the gateways and witnesses at the other end to the order."""
    if not isinstance(fault, CutFault):
        return order
    clusters = world.clusters()
    control_domain = manager_identity.spiffe_id.trust_domain
    peers = [clusters[name] for name in fault.clusters_cut_off(order.cluster, active_agent_clusters(world))]
    sites = {document.site for document in peers} - {clusters[order.cluster].site}
    callers = [
        gateway_id(domain, document.metadata.name)
        for document in peers
        if (domain := document.spec.trust_domain)
    ]
    for witness in world.witnesses().values():
        if witness.site in sites:
            callers += [SpiffeId.of(control_domain, kind, witness.name) for kind in (AGENT, MANAGER, DNS)]
    return replace(order, callers=tuple(map(str, callers)))


def _signed_order_put(order: FaultOrder, manager_identity: Identity) -> Put:
    signed = sign(manager_identity, PURPOSE, msgspec.json.encode(order).decode())
    return Put(f"{keys.drill_orders(order.cluster)}{order.id}", msgspec.json.encode(signed))
