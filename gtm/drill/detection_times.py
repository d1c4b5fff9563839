# SPDX-License-Identifier: Apache-2.0
"""Measures how long a fault takes to reach the managers, the plan and each gateway."""

import asyncio
import time
from contextlib import suppress

from gtm.drill.manager_api import ANSWER_S, Control, ManagerStatus
from gtm.model.errors import GtmError

LOOK_EVERY_S = 0.2


class Watch:
    """Polls the status five times a second. `status` is the latest result, or None at first.

    Changes between `mark` and `release` are attributed to the fault.
    """

    def __init__(self, control: Control) -> None:
        self.status: ManagerStatus | None = None
        self.seen_at = 0.0
        self.detected: float | None = None
        self.decided: float | None = None
        self.gateways: dict[str, float] = {}
        self._control = control
        self._fault_start: tuple[float, ManagerStatus] | None = None

    def mark(self) -> float:
        """Record that the fault starts, and return the current time."""
        now = time.monotonic()
        if self.status is not None:
            self._fault_start = (now, self.status)
            self.detected = self.decided = None
            self.gateways = {}
        return now

    def release(self) -> None:
        """Stop attributing changes to the fault."""
        self._fault_start = None

    async def run(self) -> None:
        """Poll until cancelled, ignoring failed requests."""
        while True:
            with suppress(GtmError, TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    status = await self._control.status()
                self._record_status(status)
            await asyncio.sleep(LOOK_EVERY_S)

    def _record_status(self, status: ManagerStatus) -> None:
        now = time.monotonic()
        self.status = status
        self.seen_at = now
        if self._fault_start is None:
            return
        fault_at, before = self._fault_start
        elapsed_s = round(now - fault_at, 3)
        has_new_plan = status.digests.get("plan") != before.digests.get("plan")
        if self.detected is None and (has_new_plan or status.alarms != before.alarms):
            self.detected = elapsed_s
        if self.decided is None and has_new_plan:
            self.decided = elapsed_s
        applied = {gateway.gateway: gateway.applied for gateway in before.gateways}
        for gateway in status.gateways:
            if gateway.state == "SYNCED" and gateway.applied != applied.get(gateway.gateway, gateway.applied):
                self.gateways.setdefault(gateway.gateway, elapsed_s)
