# SPDX-License-Identifier: Apache-2.0
"""Asks the managers for a drill's two runs, and follows them. It never cuts a run short."""

import asyncio
import time
from collections.abc import Callable
from functools import partial

from gtm.drill.cancellation import run_until_cancelled
from gtm.drill.manager_api import DrillControl
from gtm.drill.records import Direction, DrillRecoveryProgress
from gtm.drill.report.recovery import RecoveryResult, describe_outage, recovery_result
from gtm.drill.report.result import Outcome
from gtm.model.document.drill_recovery import RecoveryFault
from gtm.model.errors import GtmError
from gtm.model.recovery_run import RecoveryRun, RecoveryState
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

_POLL_S = 0.5
_MAX_SILENCE_S = 120.0
_LAST_ATTEMPTS = 5


class RoundTrip:
    """The runs of one drill."""

    def __init__(
        self, control: DrillControl, drill_id: str, fault: RecoveryFault, on_event: Callable[[str], None]
    ) -> None:
        self.results: dict[Direction, RecoveryResult] = {}
        self._control, self._drill_id, self._fault, self._on_event = control, drill_id, fault, on_event
        self._first_run: asyncio.Task[DrillRecoveryProgress] | None = None
        self._is_back = False
        self._may_be_home = True
        """False only while the latest news from a manager rules it out."""

    async def leave(self) -> str:
        """Move the application to the standby. Raises GtmError, after which `finish` gives the outcome."""
        self._first_run = asyncio.create_task(self._follow("there", start_within_s=0.0))
        progress = await asyncio.shield(self._first_run)
        if not progress.has_succeeded:
            raise GtmError(progress.problem)
        return f"{self._fault.plan} is in {self._fault.to}"

    async def finish(self, outcome: Outcome, reason: str, *, may_return: bool) -> tuple[Outcome, str]:
        """Move the application back, and return the drill's outcome. A cancellation stops the waiting."""
        if self._first_run is None:
            return outcome, reason
        problem = "interrupted"
        try:
            if may_return:
                result, _ = await run_until_cancelled(self._return(self._first_run, outcome, reason))
                if result:
                    return result
        except GtmError as error:
            problem = str(error)
        finally:
            if not self._first_run.done():
                await cancel_and_wait(self._first_run)
        if self._is_back:
            return Outcome.FAILED, f"the application is back, but its standby is unconfirmed: {problem}"
        plan, home = self._fault.plan, self._fault.cluster
        causes = "; ".join(text.rstrip(".") for text in dict.fromkeys((reason, problem)) if text)
        if self._may_be_home:
            return Outcome.ROLLBACK_FAILED, (
                f"{causes}. The drill could not confirm that {plan} is in {home}. If `gtm recovery status` "
                f"shows it elsewhere, wait until it is ready and run `gtm recovery run {plan} --to {home}`"
            )
        return Outcome.ROLLBACK_FAILED, (
            f"{causes}. The drill has not brought {plan} back to {home}. Once `gtm recovery status` shows "
            f"it as ready, run `gtm recovery run {plan} --to {home}`"
        )

    async def _return(
        self, first_run: asyncio.Task[DrillRecoveryProgress], outcome: Outcome, reason: str
    ) -> tuple[Outcome, str]:
        progress = await first_run
        if progress.is_unchanged:
            return Outcome.REFUSED, progress.problem
        if progress.has_succeeded:
            progress = await self._follow("back", start_within_s=self._fault.ready_within)
        if not progress.has_succeeded:
            raise GtmError(progress.problem)
        self._is_back = True
        deadline, is_late = time.monotonic() + self._fault.ready_within, False
        while outcome is Outcome.PASSED and progress.problem:
            if is_late or not progress.has_succeeded:
                raise GtmError(progress.problem)
            await asyncio.sleep(_POLL_S)
            is_late = time.monotonic() > deadline
            progress = await self._advance("back")
        return outcome, reason

    async def _follow(self, direction: Direction, *, start_within_s: float) -> DrillRecoveryProgress:
        deadline, is_waiting = time.monotonic() + start_within_s, False
        while True:
            # Give up only on a response that was requested after the deadline. An earlier one may be old.
            is_late = time.monotonic() >= deadline
            progress = await self._advance(direction)
            if progress.run:
                self._record(direction, progress.run)
                if progress.run.state is not RecoveryState.RUNNING or progress.problem:
                    return progress
            elif not progress.may_start_later or is_late:
                return progress
            elif not is_waiting:
                is_waiting = True
                self._on_event(f"waiting up to {start_within_s:g} s to return: {progress.problem}")
            await asyncio.sleep(_POLL_S)

    async def _advance(self, direction: Direction) -> DrillRecoveryProgress:
        advance = partial(self._control.recover, self._drill_id, direction)
        self._may_be_home |= direction == "back"
        backoff = Backoff(0.1, 2.0)
        try:
            progress = await backoff.call(advance, retry_on=GtmError, timeout_s=_MAX_SILENCE_S)
        except GtmError:
            # If this process was stalled, a single request may have used up the time.
            progress = await backoff.call(advance, retry_on=GtmError, max_attempts=_LAST_ATTEMPTS)
        if run := progress.run:
            self._may_be_home = direction == "back" and run.state is RecoveryState.RUNNING
        else:  # Unless the run has yet to start, an operator has acted and may have moved the application.
            self._may_be_home = direction == "there" or not progress.is_unchanged
        return progress

    def _record(self, direction: Direction, run: RecoveryRun) -> None:
        known, result = self.results.get(direction), recovery_result(run)
        self.results[direction] = result
        for step in result.steps:
            if step.duration_s is not None and (known is None or step not in known.steps):
                self._on_event(f"{step.description}: {step.state} in {step.duration_s:.1f} s")
        if result.outage_s is not None:
            self._on_event(f"{result.outage_label}: {describe_outage(result)}")
