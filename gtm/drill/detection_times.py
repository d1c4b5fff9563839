# SPDX-License-Identifier: Apache-2.0
"""Measures how long a fault takes to reach the managers, the plan and each gateway."""

import asyncio
import time
from contextlib import suppress

from gtm.drill.manager_api import MANAGER_TIMEOUT_S, DrillControl, DrillFleetStatus
from gtm.model.errors import GtmError

POLL_INTERVAL_S = 0.2


class DetectionTimer:
    """Polls the status five times a second. `status` is the latest result, or None at first.

    Changes between `mark_fault_start` and `mark_fault_end` are attributed to the fault.
    """

    def __init__(self, control: DrillControl) -> None:
        self.status: DrillFleetStatus | None = None
        self.seen_at = 0.0
        self.detected_s: float | None = None
        self.decided_s: float | None = None
        self.gateway_synced_s: dict[str, float] = {}
        self._control = control
        self._fault_start: tuple[float, DrillFleetStatus] | None = None

    def mark_fault_start(self) -> float:
        """Record that the fault starts, and return the current time."""
        now = time.monotonic()
        if self.status is not None:
            self._fault_start = (now, self.status)
            self.detected_s = self.decided_s = None
            self.gateway_synced_s = {}
        return now

    def mark_fault_end(self) -> None:
        """Stop attributing changes to the fault."""
        self._fault_start = None

    async def run(self) -> None:
        """Poll until cancelled, ignoring failed requests."""
        while True:
            with suppress(GtmError, TimeoutError):
                async with asyncio.timeout(MANAGER_TIMEOUT_S):
                    status = await self._control.status()
                self._record_status(status)
            await asyncio.sleep(POLL_INTERVAL_S)

    def _record_status(self, status: DrillFleetStatus) -> None:
        now = time.monotonic()
        self.status = status
        self.seen_at = now
        if self._fault_start is None:
            return
        fault_at, before = self._fault_start
        elapsed_s = round(now - fault_at, 3)
        has_new_plan = status.digests.get("plan") != before.digests.get("plan")
        if self.detected_s is None and (has_new_plan or status.alarms != before.alarms):
            self.detected_s = elapsed_s
        if self.decided_s is None and has_new_plan:
            self.decided_s = elapsed_s
        applied = {gateway.gateway: gateway.applied for gateway in before.gateways}
        for gateway in status.gateways:
            if gateway.state == "SYNCED" and gateway.applied != applied.get(gateway.gateway, gateway.applied):
                self.gateway_synced_s.setdefault(gateway.gateway, elapsed_s)
