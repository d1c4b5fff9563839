# SPDX-License-Identifier: Apache-2.0
"""Background drill tasks: end abandoned drills, enforce the kill switch, and run scheduled drills.

Every manager does the first two, and drills end even without one. Only the elected manager runs schedules.
gtm.drill.runner executes a drill, and gtm.control.drills.repository stores it.
"""

import asyncio
import datetime as dt
import random
from collections.abc import Sequence
from contextlib import suppress

import structlog

from gtm.control.api_backend import ApiBackend
from gtm.control.drills.kill_switch import decode_entry
from gtm.control.drills.local_runner import InProcessDrillControl, build_runner
from gtm.control.drills.repository import DrillRepository
from gtm.control.manager import wait_for_state
from gtm.control.writes.transactions import Actor
from gtm.drill.records import State
from gtm.drill.schedule import is_due
from gtm.model.document import DrillPlan
from gtm.model.errors import GtmError, StaleWrite, StoreUnavailable
from gtm.model.override import DRILL_PREFIX
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait, until_tick_s
from gtm.store import keys
from gtm.store.leader_election import Election

_log = structlog.get_logger()
ROLE = "drills"
POLL_INTERVAL_S = 1.0
SCHEDULE_INTERVAL_S = 10.0
_ORPHAN_INTERVAL_S = 10.0
"""Without drill overrides, only records that no longer affect traffic can be left to remove."""


async def clean_up_drills(manager: ApiBackend) -> None:
    """Clean up abandoned and stopped drills until cancelled: once a second while one has an override."""
    repository = DrillRepository(manager)
    while True:
        if manager.connected and manager.ready:
            try:
                removed = await repository.remove_expired()
            except StoreUnavailable, StaleWrite:
                removed = ()  # the next pass retries, here or on another manager
            if removed:
                _log.info("drill_overrides_ended", overrides=removed)
        await asyncio.sleep(random.uniform(0.5, 1.0) * POLL_INTERVAL_S)  # noqa: S311 - spreads managers
        await wait_for_state(manager, _has_drill_override, until_tick_s(_ORPHAN_INTERVAL_S))


def _has_drill_override(world: World) -> bool:
    return any(name.startswith(DRILL_PREFIX) for name in world.overrides)


class DrillSchedule:
    """Runs scheduled DrillPlans one at a time. Joins the election only while any exist."""

    def __init__(self, manager: ApiBackend, election: Election) -> None:
        self._manager = manager
        self._election = election

    async def run(self) -> None:
        campaign: asyncio.Task[None] | None = None
        try:
            while True:
                if campaign is not None and campaign.done():
                    campaign.result()  # a campaign ends only with an error
                plans = self._scheduled_plans()
                if plans and campaign is None:
                    campaign = asyncio.create_task(self._election.run())
                elif not plans and campaign is not None:
                    campaign.cancel()
                    campaign = None
                if plans and self._election.leading:
                    with suppress(StoreUnavailable):  # the next pass retries
                        await self.run_due(plans, dt.datetime.now(dt.UTC))
                await asyncio.sleep(until_tick_s(SCHEDULE_INTERVAL_S))
        finally:
            if campaign is not None:
                await cancel_and_wait(campaign)

    def _scheduled_plans(self) -> list[DrillPlan]:
        documents = self._manager.world.documents.values()
        return [
            document
            for document in documents
            if isinstance(document, DrillPlan) and document.spec.schedule is not None
        ]

    async def run_due(self, plans: Sequence[DrillPlan], now: dt.datetime) -> None:
        """Run each plan that is due at `now`.

        A drill that fails a safety check is retried within its window. The rejection is recorded once a day.
        """
        for plan in plans:
            name = plan.metadata.name
            schedule = plan.spec.schedule
            if schedule is None or not is_due(schedule, now, None):
                continue
            attempts_today = await self._drills_on_day(name, now.date())
            if any(state.phase for state in attempts_today):
                continue
            if (peers := self._manager.peers()) and await peers.leaves_to_peer(plan):
                continue
            actor = Actor(name=self._manager.name, reason=f"scheduled by DrillPlan/{name}")
            control = InProcessDrillControl(self._manager, plan.spec, actor, name, is_scheduled=True)
            runner = build_runner(control)
            # The runner absorbs its cancellation, which must still end this task.
            drill = asyncio.create_task(runner.run(plan.spec))
            try:
                report = await asyncio.shield(drill)
                _log.info("drill_over", plan=name, drill=report.id, outcome=report.outcome.value)
            except asyncio.CancelledError:
                await cancel_and_wait(drill)
                raise
            except StoreUnavailable:
                raise
            except GtmError as error:
                _log.warning("drill_refused", plan=name, reason=str(error))
                if not attempts_today:
                    await DrillRepository(self._manager).record_rejection(plan.spec, name, actor, str(error))

    async def _drills_on_day(self, plan_name: str, day: dt.date) -> list[State]:
        """The plan's drills on one day, including rejected ones. A drill's id starts with its UTC date."""
        entries = (await self._manager.store.list(keys.drill(f"{DRILL_PREFIX}{day:%Y%m%d}"))).entries
        states = (decode_entry(entry, State) for entry in entries if entry.key.endswith("/state"))
        return [state for state in states if state is not None and state.plan == plan_name]
