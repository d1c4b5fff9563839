# SPDX-License-Identifier: Apache-2.0
"""Watches the drill orders that managers sign for this cluster, and runs the permitted faults.

A fault ends when its order is deleted, the kill switch is set, or the order is not renewed in time by the
local clock. A restarted agent resumes the active faults and repeats no action.
"""

import asyncio
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

import msgspec
import structlog
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.drill_order import ORDER_LIFETIME_S, DrillReport, FaultOrder, FaultOrderResult
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.ids import UnixTime
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.store import keys
from gtm.store.protocol import Listing, Put, Store
from gtm_agent.drills.faults import FaultInjector
from gtm_agent.drills.verify import OrderRejected, read_fault, read_order
from gtm_agent.reporting.etcd_writer import ReportPublisher

_log = structlog.get_logger()
_RESULT_WRITE_TIMEOUT_S = 5.0
_MAX_ORDERS, _MAX_NAME_LENGTH = 100, 100
"""Maximum number of orders and length of a name. Managers stay within both; the excess is ignored."""
_RESULT_RETENTION_S = 2 * ORDER_LIFETIME_S
"""How long a result is kept after its order ends. By then the order cannot be replayed."""


@dataclass(slots=True)
class _ActiveFault:
    """An active fault. `signed_at_s` is from the newest order seen."""

    signed_at_s: UnixTime
    expires_at_loop_time_s: float
    stop_fault: Callable[[], None]


class DrillOrderExecutor:
    """Executes one cluster's drill orders. `allowed_fault_kinds` has the fault names from the settings."""

    def __init__(
        self,
        cluster: str,
        allowed_fault_kinds: tuple[str, ...],
        store: Store,
        control_identity: IdentityFiles,
        heartbeat: HeartbeatLease,
        publisher: ReportPublisher,
        injector: FaultInjector,
        registry: CollectorRegistry,
    ) -> None:
        self._cluster = cluster
        self._allowed_faults = allowed_fault_kinds
        self._store = store
        self._identity = control_identity
        self._heartbeat = heartbeat
        self._publisher = publisher
        self._injector = injector
        self._stored_orders: dict[str, bytes] = {}
        self._is_kill_switch_set = False
        self._active: dict[str, _ActiveFault] = {}
        self._results: dict[str, FaultOrderResult] = {}
        self._wake = asyncio.Event()
        self._rejected_orders = Counter(
            "gtm_drill_orders_refused", "Drill orders that the agent rejected", registry=registry
        )
        Gauge(
            "gtm_drill_faults", "Faults that the agent is injecting for drills", registry=registry
        ).set_function(lambda: len(self._active))

    def restore(self) -> None:
        """Restore the previous run's results and publish the permitted faults."""
        value = self._publisher.stored().get(keys.drill_report(self._cluster))
        try:
            self._results = dict(msgspec.json.decode(value, type=DrillReport).answers) if value else {}
        except msgspec.MsgspecError:
            self._results = {}
        # The active orders are not known yet.
        earliest_expiry_s = time.time() + _RESULT_RETENTION_S
        self._results = {
            name: replace(result, until_s=max(result.until_s, earliest_expiry_s))
            for name, result in self._results.items()
        }
        self._queue_report()

    async def run(self) -> None:
        """Execute orders until cancelled, then end all faults."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow(keys.drill_orders(self._cluster), self._on_order))
                group.create_task(self._follow(keys.DRILLS_STOPPED, self._on_kill_switch))
                while True:
                    await self._reconcile()
        finally:
            # A restart lists both again.
            self._stored_orders = {}
            self._is_kill_switch_set = False
            while self._active:
                self._active.popitem()[1].stop_fault()

    async def _follow(self, etcd_prefix: str, on_change: Callable[[str, bytes | None], None]) -> None:
        seen_keys: set[str] = set()
        async for event in self._store.follow(etcd_prefix):
            if isinstance(event, Listing):
                listed = {entry.key: entry.value for entry in event.entries}
                changes: list[tuple[str, bytes | None]] = [
                    *listed.items(),
                    *((key, None) for key in seen_keys - listed.keys()),
                ]
            else:
                changes = [(change.key, change.value) for change in event.changes]
            for key, value in changes:
                on_change(key, value)
                seen_keys.add(key)
            if changes:
                self._wake.set()

    def _on_order(self, etcd_key: str, signed_order: bytes | None) -> None:
        if signed_order is None:
            self._stored_orders.pop(etcd_key, None)
        else:
            self._stored_orders[etcd_key] = signed_order

    def _on_kill_switch(self, etcd_key: str, etcd_value: bytes | None) -> None:
        if etcd_key == keys.DRILLS_STOPPED:
            self._is_kill_switch_set = etcd_value is not None

    async def _reconcile(self) -> None:
        """End expired faults, start new ones, and wait for the next change or expiry."""
        loop = asyncio.get_running_loop()
        self._wake.clear()
        orders = {} if self._is_kill_switch_set else self._current_orders()
        for name in list(self._active):
            if name not in orders or self._active[name].expires_at_loop_time_s <= loop.time():
                await self._end(name)
        fault_starters = [
            start_fault
            for name, value in orders.items()
            if (start_fault := await self._process_order(name, value))
        ]
        for start_fault in fault_starters:  # report all results first, because a fault may silence the agent
            start_fault()
        self._delete_expired_results(orders)
        deadlines = [active.expires_at_loop_time_s for active in self._active.values()]
        try:
            async with asyncio.timeout_at(min(deadlines, default=None)):
                await self._wake.wait()
        except TimeoutError:
            pass

    def _current_orders(self) -> dict[str, bytes]:
        orders = {key.rpartition("/")[2]: value for key, value in sorted(self._stored_orders.items())}
        valid = [(name, value) for name, value in orders.items() if len(name) <= _MAX_NAME_LENGTH]
        return dict(valid[:_MAX_ORDERS])

    async def _process_order(self, order_id: str, signed_order: bytes) -> Callable[[], None] | None:
        """Process an order. Return the function that starts its fault, or None."""
        result = self._results.get(order_id)
        if result is not None and (result.ended or result.refused):
            return None
        now_s = time.time()
        loop = asyncio.get_running_loop()
        try:
            order = read_order(signed_order, self._identity.current().bundle, now_s)
            if order.id != order_id:
                raise OrderRejected(f"order {order.id} is stored under the wrong name, {order_id}")
            # Both times are from the manager's clock. Ours may be off by an order's lifetime.
            deadline_s = loop.time() + min(ORDER_LIFETIME_S, order.until_s - order.signed_s)
            active = self._active.get(order_id)
            if active is None:
                return await self._begin(order, deadline_s, is_resumed=result is not None)
            if order.signed_s > active.signed_at_s:
                active.signed_at_s, active.expires_at_loop_time_s = order.signed_s, deadline_s
        except OrderRejected as error:
            if order_id not in self._active:  # an active fault expires by itself
                self._rejected_orders.inc()
                _log.warning("drill_order_refused", order=order_id, reason=str(error))
                await self._write_result(
                    order_id, FaultOrderResult(refused=str(error), until_s=now_s + _RESULT_RETENTION_S)
                )
        return None

    async def _begin(
        self, order: FaultOrder, expires_at_loop_time_s: float, *, is_resumed: bool
    ) -> Callable[[], None]:
        fault = read_fault(order, self._cluster, self._allowed_faults)
        prepared = await self._injector.prepare(fault, order.callers, is_resumed=is_resumed)
        _log.warning("drill_fault_begins", order=order.id, what=prepared.description, again=is_resumed)
        if not is_resumed:
            await self._write_result(
                order.id,
                FaultOrderResult(done=prepared.description, until_s=time.time() + _RESULT_RETENTION_S),
            )
        self._active[order.id] = _ActiveFault(order.signed_s, expires_at_loop_time_s, prepared.stop_fault)
        return prepared.start_fault

    async def _end(self, order_id: str) -> None:
        self._active.pop(order_id).stop_fault()
        _log.warning("drill_fault_ends", order=order_id)
        ended = replace(self._results[order_id], ended=True, until_s=time.time() + _RESULT_RETENTION_S)
        await self._write_result(order_id, ended)

    async def _write_result(self, order_id: str, result: FaultOrderResult) -> None:
        """Write a result immediately if possible, because the fault may freeze reports."""
        self._results[order_id] = result
        put = self._queue_report()
        if self._heartbeat.is_paused:
            return
        try:
            async with asyncio.timeout(_RESULT_WRITE_TIMEOUT_S):
                await self._heartbeat.write([put])
        except StoreUnavailable, StaleWrite, TimeoutError:
            _log.info("drill_answer_waits", order=order_id)  # the publisher writes it when it can

    def _queue_report(self) -> Put:
        record = DrillReport(allow=self._allowed_faults, answers=dict(sorted(self._results.items())))
        put = Put(keys.drill_report(self._cluster), msgspec.json.encode(record))
        self._publisher.want(put.key, put.value)
        return put

    def _delete_expired_results(self, order_ids_to_keep: Collection[str]) -> None:
        """Delete the expired results of orders that are gone."""
        now_s = time.time()
        needed = {*order_ids_to_keep, *self._active}
        expired = [
            name for name, result in self._results.items() if name not in needed and result.until_s < now_s
        ]
        for name in expired:
            del self._results[name]
        if expired:
            self._queue_report()
