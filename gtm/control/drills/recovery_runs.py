# SPDX-License-Identifier: Apache-2.0
"""Starts a drill's recovery runs. They are never fenced or forced, and accept no data loss.

Request IDs derive from the drill's ID, and each run may follow only one specific request. A call is therefore
safe to repeat at any manager, and the drill leaves the plan alone once an operator has acted on it.
"""

import asyncio
import hashlib

from gtm.control.drills.kill_switch import decode_entry, describe_kill_switch, entry_at
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.hook_orders import HookOrders
from gtm.control.manager import Manager
from gtm.control.views.readiness import observer_of
from gtm.control.writes.recovery_runs import submit_request
from gtm.control.writes.transactions import Actor
from gtm.drill.records import LOCK, STOP, Direction, DrillLock, DrillRecoveryProgress, State, state_key
from gtm.drill.recovery.admission import check_recovery, unready_reason
from gtm.model.document import DrillPlanSpec
from gtm.model.errors import ConfigError, GuardRefused, StaleWrite
from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.recovery.plans.run.messages import RecoveryRequest, describe_step
from gtm.recovery.plans.run_advice import advise
from gtm.store import codec, keys
from gtm.store.protocol import Entry

_LAGGING = "the manager has not loaded the latest run yet"


async def advance_recovery(
    manager: Manager, drill_id: str, direction: Direction, actor: Actor
) -> DrillRecoveryProgress:
    """Start the run unless it has started, and return its progress. Raises StaleWrite."""
    state = decode_entry(await entry_at(manager.store, state_key(drill_id)), State)
    if state is None or state.recovery is None:
        raise NotFound([f"{sanitize_input(drill_id)}: there is no such drill of a RecoveryPlan"])
    return await _DrillRuns(manager, state).advance(direction, actor)


async def leftover_drains(manager: Manager, drill_id: str) -> list[Entry]:
    """Return the drains that the drill's return has set at a standby that had none before."""
    state = decode_entry(await entry_at(manager.store, state_key(drill_id)), State)
    return await _DrillRuns(manager, state).leftover_drains() if state and state.recovery else []


class _DrillRuns:
    def __init__(self, manager: Manager, state: State) -> None:
        self._manager, self._state = manager, state
        self._spec = DrillPlanSpec.model_validate(state.scenario)
        assert self._spec.recovery is not None
        assert state.recovery is not None
        self._fault, self._baseline = self._spec.recovery, state.recovery
        self._key = ServiceKey.parse(self._fault.plan)

    async def advance(self, direction: Direction, actor: Actor) -> DrillRecoveryProgress:
        blocker = await self._blocker(direction)
        # Nothing awaits between this read and a request, so the request's compare-and-swap covers it.
        run, is_loaded = await self._latest_run()
        abort_id = self._request_id(f"{direction}-abort")
        if run and run.request_id in (self._request_id(direction), abort_id):
            if run.is_rejected:
                if not is_loaded:
                    raise StaleWrite(_LAGGING)
                run = await self._submit(RecoveryRequest(request_id=abort_id, action="abort"), actor)
            is_unchanged = run.request_id == abort_id
            problem = self._problem(run, is_loaded=is_loaded)
            return DrillRecoveryProgress(run=run, problem=problem, is_unchanged=is_unchanged)
        expected = self._baseline.request_id if direction == "there" else self._request_id("there")
        if (run.request_id if run else "") != expected:
            return DrillRecoveryProgress(problem=f"the latest request for {self._key} is not this drill's")
        if blocker:
            return DrillRecoveryProgress(problem=blocker, is_unchanged=True)
        if not is_loaded:
            return DrillRecoveryProgress(problem=_LAGGING, is_unchanged=True, may_start_later=True)
        try:
            run = await self._start(direction, actor)
        except (GuardRefused, ConfigError) as error:
            return DrillRecoveryProgress(problem=str(error), is_unchanged=True, may_start_later=True)
        if not run.steps:
            return DrillRecoveryProgress(problem=run.message, is_unchanged=True)
        return DrillRecoveryProgress(run=run)

    async def leftover_drains(self) -> list[Entry]:
        run, _ = await self._latest_run()
        if run is None or (run.request_id, run.state) != (self._request_id("back"), RecoveryState.SUCCEEDED):
            return []
        reads = (entry_at(self._manager.store, keys.override(name)) for name in self._baseline.drains_to_end)
        return [entry for entry in await asyncio.gather(*reads) if entry]

    async def _blocker(self, direction: Direction) -> str:
        """A runner that wakes up after hours must not interrupt writes. An aborted drill may still return."""
        store, state = self._manager.store, self._state
        lock = decode_entry(await entry_at(store, LOCK), DrillLock)
        if lock is None or lock.drill != state.id or lock.expires_at <= self._manager.world.clock:
            return f"{state.id} no longer holds the drill lock"
        if direction == "back":
            return ""
        if state.approval and not state.approved_by:
            return f"{state.id} needs a second person's approval"
        kill_switch = await entry_at(store, STOP)
        return describe_kill_switch(kill_switch) if kill_switch else state.abort

    async def _latest_run(self) -> tuple[RecoveryRun | None, bool]:
        """Return the stored run, and whether the manager's state includes it.

        Only a request needs that state. Other managers can finish a run while this one lags for minutes.
        """
        entry = await entry_at(self._manager.store, keys.recovery_run(self._key))
        world = self._manager.world
        if entry and world.revisions.get(entry.key, 0) < entry.mod_revision:
            return codec.decode_if_valid(entry, RecoveryRun), False
        return world.recovery_runs.get(self._key), True

    async def _start(self, direction: Direction, actor: Actor) -> RecoveryRun:
        world, observer, fault = self._manager.world, observer_of(self._manager), self._fault
        if direction == "there":
            reasons = check_recovery(world, self._spec, observer, is_scheduled=self._baseline.is_scheduled)
        else:
            reasons = [unready_reason(world, fault.plan, observer)]
        if any(reasons):
            raise GuardRefused("; ".join(reasons))
        request = RecoveryRequest(
            request_id=self._request_id(direction),
            to=(fault.to if direction == "there" else fault.cluster) or "",
            is_rehearsal=True,
            reason=f"{self._state.id}: {self._state.title}",
        )
        return await self._submit(request, actor)

    async def _submit(self, request: RecoveryRequest, actor: Actor) -> RecoveryRun:
        orders = HookOrders(self._manager.store, self._manager.signer)
        return (await submit_request(self._manager, orders, self._key, request, actor)).run

    def _problem(self, run: RecoveryRun, *, is_loaded: bool) -> str:
        world, step = self._manager.world, run.current_step
        if run.state is RecoveryState.SUCCEEDED:
            # A state from before the run says nothing about the new standby.
            return unready_reason(world, run.plan, observer_of(self._manager)) if is_loaded else _LAGGING
        if run.state is RecoveryState.STOPPED:
            return f"the run to {run.target} stopped: {run.message.rstrip('.')}. {advise(world, run)}"
        if run.state is RecoveryState.ABORTED and step:
            return f"could not {describe_step(step)}: {step.message}"
        return "two sites have taken over; see `gtm status`" if world.rivals else ""

    def _request_id(self, purpose: str) -> str:
        return hashlib.sha256(f"{self._state.id}/{purpose}".encode()).hexdigest()[:32]
