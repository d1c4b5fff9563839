# SPDX-License-Identifier: Apache-2.0
"""Detects lost and resumed heartbeats, and advances plan time.

Both watches use the planner's monotonic clock, which the caller passes in. They only propose writes; the
store's compare-and-swap decides. Time does not count while the planner is disconnected or stalled.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from gtm.model.calendar import Calendar
from gtm.model.ledger import ClusterLedger, HeartbeatLoss, LedgerWrite
from gtm.model.plan import Liveness
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.store import keys

SILENCE_AFTER_S = 15.0
LONGEST_STEP_S = 5.0
"""The most time that one observation may count, because a stalled planner was not watching."""


def liveness(world: World, cluster: str) -> Liveness:
    """Return LOST if recorded, FRESH if there is a heartbeat and no recorded silence, and otherwise STALE."""
    ledger = world.cluster_ledgers.get(cluster)
    if ledger is not None and ledger.lost is not None:
        return Liveness.LOST
    if cluster in world.heartbeats and (ledger is None or ledger.silent is None):
        return Liveness.FRESH
    return Liveness.STALE


@dataclass(slots=True)
class _LastHeartbeat:
    heartbeat: WitnessHeartbeat | None
    age_s: float = 0.0


class HeartbeatLossWatch:
    """Proposes `silent` after the timeout without a new heartbeat, and clears it at the next one.

    It covers every registered witness. A heartbeat ends a silence only if it was written after the ledger.
    The write that recorded the silence compared the heartbeat's revision, so an old heartbeat cannot end it.
    """

    def __init__(self, witness_heartbeat_timeout_s: float = SILENCE_AFTER_S) -> None:
        self._heartbeat_timeout_s = witness_heartbeat_timeout_s
        self._last_heartbeats: dict[str, _LastHeartbeat] = {}
        self._stopwatch = _Stopwatch()

    def observe(
        self, world: World, monotonic_s: float, is_etcd_connected: bool = True
    ) -> tuple[LedgerWrite, ...]:
        """Return the proposed writes. Call this on every state change, and at least every few seconds."""
        elapsed_s = self._stopwatch.lap(monotonic_s, is_etcd_connected)
        witnesses = world.witnesses()
        self._last_heartbeats = {
            name: last for name, last in self._last_heartbeats.items() if name in witnesses
        }
        writes = []
        for name in witnesses:
            last = self._track_heartbeat(world, name, elapsed_s)
            write = self._propose(world, name, last) if is_etcd_connected else None
            if write is not None:
                writes.append(write)
        return tuple(writes)

    def heartbeat_age_s(self, witness_name: str) -> float:
        """Return the seconds since this watch last saw a new heartbeat from a witness."""
        last = self._last_heartbeats.get(witness_name)
        return last.age_s if last is not None else 0.0

    def _track_heartbeat(self, world: World, witness_name: str, elapsed_s: float) -> _LastHeartbeat:
        heartbeat = world.heartbeats.get(witness_name)
        last = self._last_heartbeats.get(witness_name)
        if last is None:
            last = self._last_heartbeats[witness_name] = _LastHeartbeat(heartbeat)
        elif heartbeat is not None and heartbeat != last.heartbeat:
            last.heartbeat, last.age_s = heartbeat, 0.0
        else:
            last.heartbeat = heartbeat
            last.age_s += elapsed_s
        return last

    def _propose(self, world: World, witness_name: str, last_heartbeat: _LastHeartbeat) -> LedgerWrite | None:
        ledger = world.cluster_ledgers.get(witness_name, ClusterLedger())
        if ledger.silent is None:
            if last_heartbeat.age_s < self._heartbeat_timeout_s:
                return None
            rounds = {witness: heartbeat.round for witness, heartbeat in sorted(world.heartbeats.items())}
            new_ledger = replace(ledger, silent=HeartbeatLoss(at=world.clock, rounds=rounds))
            return _liveness_write(
                world, witness_name, new_ledger, f"{witness_name} stopped sending heartbeats"
            )
        heartbeat_revision = world.revisions.get(keys.heartbeat(witness_name), 0)
        if last_heartbeat.heartbeat is not None and heartbeat_revision > world.revisions.get(
            keys.cluster_ledger(witness_name), 0
        ):
            return _liveness_write(
                world,
                witness_name,
                replace(ledger, silent=None, lost=None),
                f"{witness_name} resumed sending heartbeats",
            )
        return None


def _liveness_write(world: World, witness_name: str, new_ledger: ClusterLedger, reason: str) -> LedgerWrite:
    ledger_key, heartbeat_key = keys.cluster_ledger(witness_name), keys.heartbeat(witness_name)
    return LedgerWrite(
        key=ledger_key,
        record=new_ledger,
        compares=(
            (ledger_key, world.revisions.get(ledger_key, 0)),
            (heartbeat_key, world.revisions.get(heartbeat_key, 0)),
        ),
        reason=reason,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClockAdvance:
    """A plan time in seconds, to write to `clock` if its revision is still `expected_mod_revision`."""

    plan_time: float
    expected_mod_revision: int
    store_key: str = keys.CLOCK
    calendar: Calendar | None = None
    """A corrected calendar, to write in the same transaction."""


class PlanTimeAdvancer:
    """Advances plan time by the elapsed time, at most 5 s per write, once it has been unchanged for 1 s.

    Plan time is a stopwatch: it never makes up for an outage.
    """

    def __init__(self, interval_s: float = 1.0) -> None:
        self._interval_s = interval_s
        self._stopwatch = _Stopwatch()
        self._last_clock: tuple[float, int] | None = None
        self._unchanged_s = 0.0
        self._proposals: dict[float, float] = {}
        """The value of `_unchanged_s` at each proposed plan time. A slow store may commit any of them."""

    def observe(
        self,
        world: World,
        monotonic_s: float,
        is_etcd_connected: bool = True,
        *,
        yield_to_other_planners_s: float = 0.0,
        earliest_plan_time: float = 0.0,
        unix_now: float | None = None,
    ) -> ClockAdvance | None:
        """Propose an advance after `interval_s` plus `yield_to_other_planners_s`.

        `earliest_plan_time` starts a new store's plan time at once. `unix_now` only affects the calendar.
        """
        self._unchanged_s += self._stopwatch.lap(monotonic_s, is_etcd_connected)
        revision = world.revisions.get(keys.CLOCK, 0)
        if self._last_clock != (world.clock, revision):
            self._restart_timer(world.clock, revision)
        if not is_etcd_connected:
            return None
        waited_s = self._unchanged_s - max(self._proposals.values(), default=0.0)
        if earliest_plan_time > world.clock:
            plan_time = round(earliest_plan_time, 3)
            self._proposals.clear()
        elif waited_s >= self._interval_s + yield_to_other_planners_s:
            plan_time = round(world.clock + min(self._unchanged_s, LONGEST_STEP_S), 3)
        else:
            return None
        self._proposals[plan_time] = self._unchanged_s
        calendar = None
        if unix_now is not None and not world.calendar.is_accurate(plan_time, unix_now):
            calendar = world.calendar.with_offset(world.clock, unix_now - plan_time)
        return ClockAdvance(plan_time=plan_time, expected_mod_revision=revision, calendar=calendar)

    def _restart_timer(self, plan_time: float, clock_mod_revision: int) -> None:
        """Restart the timer. If this watch proposed the current value, count from that proposal."""
        self._unchanged_s -= self._proposals.get(plan_time, self._unchanged_s)
        self._last_clock = (plan_time, clock_mod_revision)
        self._proposals.clear()


class _Stopwatch:
    """Measures the time between observations, excluding disconnections and long stalls."""

    def __init__(self) -> None:
        self._last_s: float | None = None
        self._was_connected = False

    def lap(self, monotonic_s: float, is_etcd_connected: bool) -> float:
        last_s, self._last_s = self._last_s, monotonic_s
        stayed_connected = is_etcd_connected and self._was_connected
        self._was_connected = is_etcd_connected
        if last_s is None or not stayed_connected:
            return 0.0
        return min(max(0.0, monotonic_s - last_s), LONGEST_STEP_S)
