# SPDX-License-Identifier: Apache-2.0
"""Stores drills in etcd: one at a time, safety-checked and audited, with overrides that expire.

This module makes every write below `drills/` and to drill overrides. `gtm.drill.runner` runs drills and
`gtm.drill.safety_checks` checks them. The runner sends a heartbeat about every second. After 30 s of plan
time without one, its lock and overrides expire, so a crashed drill cleans up after itself.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from gtm.control.drills._name_servers import with_name_server_check
from gtm.control.drills.admission import DrillAssessment, assess_drill
from gtm.control.drills.agent_orders import DrillOrders, delete_orders
from gtm.control.drills.immediate_return import return_at_once
from gtm.control.drills.kill_switch import decode_entry, describe_kill_switch, entry_at, require_can_start
from gtm.control.drills.recovery_runs import leftover_drains
from gtm.control.drills.scope import merge_scopes, trim_scope_for_storage
from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.views.readiness import observer_of
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.drill import safety_checks
from gtm.drill.forecast import overrides_of, trim_forecast_for_storage
from gtm.drill.records import (
    DRILL_TTL_S,
    HEAD,
    LOCK,
    STOP,
    DrillKillSwitch,
    DrillLock,
    Event,
    ReportChainHead,
    State,
    append_to_report_chain,
    report_key,
    state_key,
)
from gtm.drill.recovery.admission import baseline_of, check_recovery, with_direction
from gtm.drill.report.redaction import redact_scenario, with_redacted_scenario, with_redacted_title
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import DrainFault, WithdrawFault
from gtm.model.errors import ConfigError, GuardRefused, StaleWrite
from gtm.model.override import DRILL_PREFIX, Override
from gtm.runtime.retry import Backoff
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Delete, Entry, Put, WriteOperation

RENEW_BELOW_S = 20.0
"""The lock and overrides are renewed when less than this time remains."""
_ATTEMPTS = 5


class DrillRepository:
    """One manager's access to the fleet's drills in etcd."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._orders = DrillOrders(manager)

    async def assess(self, spec: DrillPlanSpec, *, is_lab: bool = False) -> DrillAssessment:
        """Return the forecast and failed safety checks.

        `is_lab`: the runner has a lab. Raises ConfigError for unknown names.
        """
        errors = safety_checks.unknown_name_errors(self._manager.world, spec)
        if errors:
            raise ConfigError(errors)
        allowed = await self._orders.allowed_faults(spec, is_lab=is_lab)
        manager = self._manager
        assessment = await asyncio.to_thread(
            assess_drill,
            manager.world,
            manager.plan,
            with_direction(manager.world, with_redacted_title(spec)),
            allowed,
            etcd_connected=manager.connected,
            is_lab=is_lab,
        )
        return await with_name_server_check(manager, assessment)

    async def begin(
        self,
        spec: DrillPlanSpec,
        actor: Actor,
        *,
        needs_approval: bool = False,
        plan_name: str = "",
        is_lab: bool = False,
        is_scheduled: bool = False,
        drill_id: str = "",
    ) -> State:
        """Acquire the drill lock. Raises GuardRefused if a safety check fails or another drill is running."""
        spec = with_redacted_title(spec)
        assessment = await self.assess(spec, is_lab=is_lab)
        store = self._manager.store
        world = self._manager.world
        if rejections := check_recovery(world, spec, observer_of(self._manager), is_scheduled=is_scheduled):
            raise GuardRefused("\n".join(rejections))
        transactions.raise_unless_forced(assessment.refusals, actor)
        compares = await require_can_start(store, world.clock, actor)
        now = time.time()
        drill_id = drill_id or _new_id(now)
        state = State(
            id=drill_id,
            title=spec.title,
            owner=actor.name,
            reason=actor.reason,
            began_at=world.clock,
            wall_time_s=round(now, 3),
            plan=plan_name,
            lab=is_lab,
            approval=needs_approval,
            overruled=assessment.refusals,
            clusters=assessment.clusters,
            phase="approval" if needs_approval else "steady",
            scenario=assessment.scenario,
            forecast=msgspec.to_builtins(trim_forecast_for_storage(assessment.forecast)),
            recovery=baseline_of(world, spec.recovery, is_scheduled=is_scheduled) if spec.recovery else None,
            scope=assessment.scope and replace(assessment.scope, is_forced=actor.forced),
            not_tested=assessment.not_tested,
        )
        lock = DrillLock(drill=drill_id, owner=actor.name, expires_at=world.clock + DRILL_TTL_S)
        stored_state = replace(state, scope=trim_scope_for_storage(state.scope))
        puts = [_put(LOCK, lock), _put(state_key(drill_id), stored_state)]
        details = {"drill": drill_id, "title": spec.title, "overruled": list(assessment.refusals)}
        try:
            await transactions.commit(store, world, compares, puts, actor, "begin-drill", details)
        except StaleWrite:
            text = "another drill, rollout or override started at the same time; see `gtm drill status`"
            raise GuardRefused(text) from None
        return state

    async def record_rejection(self, spec: DrillPlanSpec, plan_name: str, actor: Actor, reason: str) -> None:
        """Record that a scheduled drill could not start, so that the history shows it."""
        spec, reason = with_redacted_title(spec), redact_urls(reason)
        now = time.time()
        state = State(
            id=_new_id(now),
            title=spec.title,
            owner=actor.name,
            reason=actor.reason,
            began_at=self._manager.world.clock,
            wall_time_s=round(now, 3),
            plan=plan_name,
            clusters=spec.clusters,
            phase="",
            outcome="refused",
            events=(Event(0.0, reason),),
            scenario=redact_scenario(spec.model_dump(mode="json", by_alias=True, exclude_none=True)),
        )
        store = self._manager.store
        world = self._manager.world
        details = {"drill": state.id, "title": spec.title, "why": reason}
        await transactions.commit(
            store, world, [], [_put(state_key(state.id), state)], actor, "refuse-drill", details
        )

    async def enter(self, drill_id: str, phase_number: int, actor: Actor) -> tuple[str, ...]:
        """Repeat the safety checks, set the overrides of a phase (from 1) for 30 s, and return their ids.

        Raises GuardRefused if the state has changed so that the drill must not continue.
        """
        state = await self._require_running(drill_id)
        spec = DrillPlanSpec.model_validate(state.scenario)
        if not 1 <= phase_number <= len(spec.phases):
            raise ConfigError([f"phase: {phase_number} is not in 1..{len(spec.phases)}"])
        if state.abort:
            raise GuardRefused(state.abort)
        if state.approval and not state.approved_by:
            raise GuardRefused(f"{drill_id} needs a second person's approval: gtm drill approve {drill_id}")
        world = self._manager.world
        assessment = await self.assess(spec, is_lab=state.lab)
        # The effects of the drill's own first phase must not block its later phases.
        failed_checks = (
            assessment.refusals
            if phase_number == 1
            else safety_checks.check_drill(
                world, spec, assessment.forecast, merge_scopes(state.scope, assessment.scope)
            )
        )
        if failed_checks and not actor.forced:
            raise GuardRefused("\n".join(failed_checks))
        share = spec.phases[phase_number - 1].share
        overrides = overrides_of(
            spec, share, owner=state.owner, plan_time=world.clock, duration_s=DRILL_TTL_S
        )
        overrides_by_id = {
            f"{drill_id}-{number}": override for number, override in enumerate(overrides, start=1)
        }
        compares, bump = transactions.overrides_guard(world)
        compares += await transactions.require_unlocked(self._manager.store, actor)
        puts = [
            Put(keys.override(name), codec.encode(override)) for name, override in overrides_by_id.items()
        ]
        details = {"drill": drill_id, "phase": phase_number, "overrides": list(overrides_by_id)}
        operations = [*puts, bump] if puts else []
        orders = await self._orders.signed_orders(state) if phase_number == 1 else []
        await transactions.commit(
            self._manager.store,
            world,
            compares if puts else [],
            [*operations, *orders],
            actor,
            "drill-phase",
            details,
        )
        return tuple(overrides_by_id)

    async def wait_for_agents(self, drill_id: str) -> tuple[str, ...]:
        """Return what the agents did in the first phase. Raises GuardRefused if one injected no fault."""
        return await self._orders.wait_for_agents(await self._require_running(drill_id))

    async def beat(
        self, drill_id: str, phase: str, all_events: Sequence[Event], progress: Mapping[str, object]
    ) -> str:
        """Handle a heartbeat. Return why the drill must end, or "".

        The lock shows that the runner is alive, so every heartbeat renews it. Overrides and orders are
        renewed only while the drill may continue, so they expire even if the runner ignores an abort.
        """
        lock, kill_switch_entry, entry = await asyncio.gather(
            self._entry(LOCK), self._entry(STOP), self._entry(state_key(drill_id))
        )
        state, holder = decode_entry(entry, State), decode_entry(lock, DrillLock)
        if entry is None or state is None:
            raise NotFound([f"{drill_id}: there is no such drill; see `gtm drill history`"])
        now = self._manager.world.clock
        end_reason = describe_kill_switch(kill_switch_entry) if kill_switch_entry else state.abort
        if not (lock and holder and holder.drill == drill_id) or (
            state.recovery and holder.expires_at <= now
        ):
            return end_reason or "its lock expired because it sent no heartbeat for too long"
        overrides = await self._overrides(drill_id)
        if not end_reason and phase.isdigit() and not overrides and _sets_overrides(state):
            end_reason = "its override was removed outside the drill"
        operations: list[WriteOperation] = []
        compares: list[Compare] = []
        if holder.expires_at - now < RENEW_BELOW_S:
            expires_at = now + DRILL_TTL_S
            if not end_reason:
                compares, operations = await self._fault_renewals(state, overrides, expires_at)
            operations.append(_put(LOCK, replace(holder, expires_at=expires_at)))
            compares.append(Compare(LOCK, lock.mod_revision))
        new_state = replace(state, phase=phase, events=tuple(all_events), progress=dict(progress))
        if new_state != state:
            operations.append(_put(entry.key, new_state))
            compares.append(Compare(entry.key, entry.mod_revision))
        if operations:
            try:
                await self._manager.store.commit(compares, operations)
            except StaleWrite:
                pass  # an abort or a manual override change; the next heartbeat sees it
        return end_reason

    async def _fault_renewals(
        self, state: State, overrides: Sequence[tuple[Entry, Override | None]], expires_at: float
    ) -> tuple[list[Compare], list[WriteOperation]]:
        compares, puts = await self._orders.renewals(state)
        for entry, override in overrides:
            if override is not None:
                puts.append(Put(entry.key, codec.encode(replace(override, expires_at=expires_at))))
                compares.append(Compare(entry.key, entry.mod_revision))
        return compares, [*puts]

    async def restore(self, drill_id: str, actor: Actor, *, at_once: bool = False) -> tuple[str, ...]:
        """Remove the drill's overrides and return their ids. This is idempotent.

        With `at_once`, the healthy sites that the drill took out return without a ramp.
        """

        async def remove() -> tuple[str, ...]:
            entries = [entry for entry, _ in await self._overrides(drill_id)]
            entries += await leftover_drains(self._manager, drill_id)
            orders = delete_orders(await self._orders.stored_orders(drill_id))
            if not entries and not orders:
                return ()
            names = [entry.key.removeprefix(keys.override("")) for entry in entries]
            await self._remove(
                entries, orders, actor, "drill-restore", {"drill": drill_id, "overrides": names}
            )
            return tuple(names)

        before = self._manager.world
        removed = await _retry_on_conflict(remove)
        if at_once:
            await return_at_once(self._manager, before, drill_id, actor)
        return removed

    async def finish(self, drill_id: str, outcome: str, report: Mapping[str, object], actor: Actor) -> None:
        """Store the report, hash-chained to the previous one, and release the lock."""

        async def write() -> None:
            head, lock, entry = await asyncio.gather(
                self._entry(HEAD), self._entry(LOCK), self._entry(state_key(drill_id))
            )
            state, holder = decode_entry(entry, State), decode_entry(lock, DrillLock)
            if entry is None or state is None:
                raise NotFound([f"{drill_id}: there is no such drill; see `gtm drill history`"])
            if state.outcome:
                raise ConfigError([f"{drill_id}: already has a report"])
            # The runner writes the report, but must not decide who is recorded as having authorized it.
            authorization = {
                name: getattr(state, name) for name in ("owner", "reason", "approved_by", "overruled")
            }
            value, new_head = append_to_report_chain(
                decode_entry(head, ReportChainHead) or ReportChainHead(),
                drill_id,
                with_redacted_scenario({**report, **authorization}),
            )
            ended = replace(state, phase="over", outcome=outcome, scenario=redact_scenario(state.scenario))
            operations: list[Put | Delete] = [
                Put(report_key(drill_id), value),
                _put(HEAD, new_head),
                _put(entry.key, ended),
            ]
            if holder is not None and holder.drill == drill_id:
                operations.append(Delete(LOCK))
            compares = [Compare(HEAD, head.mod_revision if head else 0)]
            compares.append(Compare(entry.key, entry.mod_revision))
            details = {"drill": drill_id, "outcome": outcome, "digest": new_head.digest}
            await transactions.commit(
                self._manager.store, self._manager.world, compares, operations, actor, "end-drill", details
            )

        await _retry_on_conflict(write)

    async def abort(self, drill_id: str, actor: Actor) -> None:
        """Ask the runner to end the drill and undo its faults, which it does within about two seconds."""
        reason = f"aborted by {actor.name}" + (f": {actor.reason}" if actor.reason else "")
        await self._update_state(drill_id, actor, "abort-drill", lambda state: replace(state, abort=reason))

    async def approve(self, drill_id: str, actor: Actor) -> None:
        """Approve a waiting drill. Raises GuardRefused if the approver is the drill's owner."""
        state = await self._require_running(drill_id)
        if state.phase != "approval":
            raise ConfigError([f"{drill_id}: is not waiting for approval"])
        if state.owner == actor.name:
            raise GuardRefused(f"{actor.name} started {drill_id}, so somebody else must approve it")
        await self._update_state(
            drill_id, actor, "approve-drill", lambda old: replace(old, approved_by=actor.name)
        )

    async def _update_state(
        self, drill_id: str, actor: Actor, audit_action: str, change: Callable[[State], State]
    ) -> None:
        async def write() -> None:
            entry = await self._entry(state_key(drill_id))
            state = decode_entry(entry, State)
            if entry is None or state is None:
                raise NotFound([f"{drill_id}: there is no such drill; see `gtm drill history`"])
            if state.outcome:
                raise ConfigError([f"{drill_id}: has already ended"])
            compares = [Compare(entry.key, entry.mod_revision)]
            put = _put(entry.key, change(state))
            store = self._manager.store
            world = self._manager.world
            await transactions.commit(store, world, compares, [put], actor, audit_action, {"drill": drill_id})

        await _retry_on_conflict(write)

    async def stop(self, actor: Actor) -> tuple[str, ...]:
        """Engage the kill switch: remove all drill overrides and block new drills. Return the removed ids."""

        async def write() -> tuple[str, ...]:
            entries = [entry for entry, _ in await self._overrides(DRILL_PREFIX)]
            names = tuple(entry.key.removeprefix(keys.override("")) for entry in entries)
            kill_switch = DrillKillSwitch(owner=actor.name, reason=actor.reason, at=self._manager.world.clock)
            operations: list[Put | Delete] = [
                _put(STOP, kill_switch),
                *delete_orders(await self._orders.stored_orders()),
            ]
            await self._remove(entries, operations, actor, "stop-drills", {"overrides": list(names)})
            return names

        return await _retry_on_conflict(write)

    async def remove_expired(self) -> tuple[str, ...]:
        """Remove expired drill overrides, or all of them while the kill switch key exists, and return their
        ids. Every manager can do this at any time.
        """
        kill_switch_entry, overrides, orders = await asyncio.gather(
            self._entry(STOP), self._overrides(DRILL_PREFIX), self._orders.stored_orders()
        )
        if orders:
            await self._remove_orphaned_orders(orders)
        now = self._manager.world.clock
        expired = [
            entry
            for entry, override in overrides
            if kill_switch_entry
            or override is None
            or (override.expires_at is not None and override.expires_at < now)
        ]
        if not expired:
            return ()
        names = tuple(entry.key.removeprefix(keys.override("")) for entry in expired)
        actor = Actor(
            name=self._manager.name,
            reason=describe_kill_switch(kill_switch_entry)
            if kill_switch_entry
            else "the drill has no runner",
        )
        await self._remove(expired, [], actor, "end-drill-overrides", {"overrides": list(names)})
        return names

    async def _remove_orphaned_orders(self, order_entries: Sequence[Entry]) -> None:
        """Delete the orders of drills that are not running. Agents have already ended those faults."""
        lock = decode_entry(await self._entry(LOCK), DrillLock)
        running_id = lock.drill if lock is not None and lock.expires_at > self._manager.world.clock else ""
        orphaned = [entry for entry in order_entries if not running_id or f"/{running_id}-" not in entry.key]
        if orphaned:
            await self._manager.store.commit(
                [Compare(entry.key, entry.mod_revision) for entry in orphaned], delete_orders(orphaned)
            )

    async def allow(self, actor: Actor) -> None:
        """Release the kill switch. Raises ConfigError if it is not engaged."""
        entry = await self._entry(STOP)
        if entry is None:
            raise ConfigError(["drills aren't stopped"])
        compares = [Compare(STOP, entry.mod_revision)]
        store = self._manager.store
        world = self._manager.world
        await transactions.commit(store, world, compares, [Delete(STOP)], actor, "allow-drills", {})

    async def _require_running(self, drill_id: str) -> State:
        lock, entry = await asyncio.gather(self._entry(LOCK), self._entry(state_key(drill_id)))
        state, holder = decode_entry(entry, State), decode_entry(lock, DrillLock)
        if state is None:
            raise NotFound([f"{drill_id}: there is no such drill; see `gtm drill history`"])
        if holder is None or holder.drill != drill_id or state.outcome:
            raise GuardRefused(f"{drill_id} is not running")
        return state

    async def _entry(self, key: str) -> Entry | None:
        return await entry_at(self._manager.store, key)

    async def _overrides(self, override_id_prefix: str) -> list[tuple[Entry, Override | None]]:
        """List overrides by prefix. An unreadable one is None: it cannot be renewed, but is still removed."""
        entries = (await self._manager.store.list(keys.override(override_id_prefix))).entries
        return [(entry, decode_entry(entry, Override)) for entry in entries]

    async def _remove(
        self,
        override_entries: Sequence[Entry],
        extra_operations: Sequence[Put | Delete],
        actor: Actor,
        audit_action: str,
        audit_details: Mapping[str, object],
    ) -> None:
        """Delete overrides. This cannot worsen a forecast, so it does not wait for the state to catch up."""
        counter = await self._entry(keys.OVERRIDES_REVISION)
        compares = [Compare(keys.OVERRIDES_REVISION, counter.mod_revision if counter else 0)]
        bump = Put(keys.OVERRIDES_REVISION, str((counter.mod_revision if counter else 0) + 1).encode())
        operations: list[Put | Delete] = [
            *extra_operations,
            *(Delete(entry.key) for entry in override_entries),
        ]
        if override_entries:
            operations.append(bump)
        store = self._manager.store
        world = self._manager.world
        await transactions.commit(store, world, compares, operations, actor, audit_action, audit_details)


async def _retry_on_conflict[T](write: Callable[[], Awaitable[T]]) -> T:
    """Retry a read-modify-write that lost against a concurrent writer."""
    return await Backoff(0.01, 0.2).call(write, retry_on=StaleWrite, max_attempts=_ATTEMPTS)


def _new_id(now: float) -> str:
    """Return a new drill id. The suffix is the fraction of the second, so that ids sort in time order."""
    fraction = int(now % 1 * 0x10000)
    return f"{DRILL_PREFIX}{time.strftime('%Y%m%d-%H%M%S', time.gmtime(now))}-{fraction:04x}"


def _sets_overrides(state: State) -> bool:
    spec = DrillPlanSpec.model_validate(state.scenario)
    return any(isinstance(action.provider, DrainFault | WithdrawFault) for action in spec.method)


def _put(key: str, record: msgspec.Struct) -> Put:
    return Put(key, msgspec.json.encode(record))
