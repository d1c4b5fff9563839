# SPDX-License-Identifier: Apache-2.0
"""`gtm rollout wait`: follows one run, also through the loss of managers, and decides the exit code."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from gtm.api.decoding import decode
from gtm.cli.output import EXIT_FAILED, EXIT_UNREACHABLE, EXIT_USAGE
from gtm.model.errors import ConfigError, GtmError
from gtm.model.rollout import PauseCause, RolloutPhase
from gtm.model.rollout_rows import RolloutRow

RolloutJson = dict[str, object]
"""A `RolloutRow` as the manager sent it."""
EXIT_ROLLED_BACK = 4
EXIT_PAUSED = 7
EXIT_TIMED_OUT = 8
EXIT_CODES: dict[str, int] = {
    RolloutPhase.SUCCEEDED: 0,
    RolloutPhase.ROLLED_BACK: EXIT_ROLLED_BACK,
    RolloutPhase.ABORTED: EXIT_ROLLED_BACK,
    RolloutPhase.PAUSED: EXIT_PAUSED,
    RolloutPhase.AWAITING_APPROVAL: EXIT_PAUSED,
}
AUTOMATIC_PAUSE_S = 120.0
"""How long to wait for a pause that can end by itself."""
MAX_OUTAGE_S = 300.0
"""How long to wait for a manager if there is no timeout."""
_POLL_S = 0.5


def decode_rollout(response: RolloutJson) -> RolloutRow:
    """Decode a row, even if a newer manager has paused the run for a cause that this version lacks."""
    if response.get("pause_cause") not in (None, *PauseCause):
        # Commands only distinguish an operator's pause from an automatic one.
        response = response | {"pause_cause": PauseCause.MISSING_DATA}
    return decode(RolloutRow, response)


@dataclass(frozen=True, slots=True)
class WaitResult:
    """The exit code, the run as last seen, and an explanation for any code but 0."""

    exit_code: int
    last_seen_run: RolloutJson | None
    message: str = ""


class RolloutWaiter:
    """Polls with `fetch_run` and passes each event and outage to a callback."""

    def __init__(
        self,
        fetch_run: Callable[[], Awaitable[RolloutJson]],
        on_event: Callable[[str], object],
        *,
        timeout_s: float | None = None,
        max_pause_s: float | None = None,
    ) -> None:
        self._fetch = fetch_run
        self._on_event = on_event
        self._timeout_s = timeout_s
        self._max_pause_s = max_pause_s
        self._last_seen_run: RolloutJson | None = None
        self._outage_reason = ""
        self._last_event_number = 0
        self._paused_at: float | None = None

    async def wait(self, started_run: RolloutJson | None = None) -> WaitResult:
        """Follow the run `started_run`, or else the latest run. Raises ConfigError for an unknown rollout."""
        self._last_seen_run = started_run
        try:
            async with asyncio.timeout(self._timeout_s):
                return await self._follow()
        except TimeoutError:
            if self._last_seen_run is None:
                return WaitResult(
                    EXIT_UNREACHABLE, None, self._outage_reason or "no manager responded in time"
                )
            state = self._outage_reason or decode_rollout(self._last_seen_run).message
            return WaitResult(
                EXIT_TIMED_OUT, self._last_seen_run, f"timed out; the rollout continues: {state}"
            )

    async def _follow(self) -> WaitResult:
        now = asyncio.get_running_loop().time
        answered_at = now()
        while True:
            if response := await self._poll():
                answered_at = now()
                if result := self._evaluate(response, answered_at):
                    return result
            elif self._timeout_s is None and now() - answered_at > MAX_OUTAGE_S:
                return WaitResult(EXIT_UNREACHABLE, self._last_seen_run, self._outage_reason)
            await asyncio.sleep(_POLL_S)

    async def _poll(self) -> RolloutJson | None:
        """Return the current row, or None during an outage. A stale row could be that of an earlier run."""
        response: RolloutJson | None = None
        try:
            response = await self._fetch()
        except ConfigError:
            raise
        except GtmError as error:
            outage = str(error)
        else:
            outage = "the manager cannot reach etcd" if decode_rollout(response).stale else ""
        if outage and not self._outage_reason:
            self._on_event(f"{outage}; still waiting")
        self._outage_reason = outage
        return None if outage else response

    def _evaluate(self, response: RolloutJson, now: float) -> WaitResult | None:
        row = decode_rollout(response)
        if self._last_seen_run is not None and row.run_id != decode_rollout(self._last_seen_run).run_id:
            return WaitResult(
                EXIT_FAILED, self._last_seen_run, "the run was replaced or removed, so its result is unknown"
            )
        self._last_seen_run = response
        if not row.run_id:
            return WaitResult(
                EXIT_USAGE, response, f"{row.name} has not been started; see `gtm rollout start`"
            )
        for event in row.events:
            if event.number > self._last_event_number:
                self._last_event_number = event.number
                self._on_event(f"{event.after_s:5.0f} s  {event.message}")
        code = EXIT_CODES.get(row.phase)
        if code != EXIT_PAUSED:
            self._paused_at = None
        else:
            self._paused_at = now if self._paused_at is None else self._paused_at
            if now - self._paused_at < self._pause_limit_s(row):
                return None
        message = f"{row.name}: {row.phase}: {row.message}" if code else ""
        return None if code is None else WaitResult(code, response, message)

    def _pause_limit_s(self, row: RolloutRow) -> float:
        if self._max_pause_s is not None:
            return self._max_pause_s
        return 0.0 if row.pause_cause in (None, PauseCause.OPERATOR) else AUTOMATIC_PAUSE_S
