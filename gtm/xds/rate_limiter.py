# SPDX-License-Identifier: Apache-2.0
"""Rate-limits new xDS streams, so that a mass reconnect does not starve the connected clients.

This is the generic cell rate algorithm (GCRA). It is pure: the caller passes the time and does the waiting.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmissionRate:
    """Admits `burst` streams at once, and then evenly spaced streams at a fixed rate.

    A stream that would wait over `max_wait_s` is rejected. The client retries with its own random backoff.
    """

    streams_per_s: float = 200.0
    burst: int = 100
    max_wait_s: float = 5.0

    def admit(self, reserved_until_s: float, now_s: float) -> tuple[float, float | None]:
        """Reserve the next slot. Return the new `reserved_until_s` and the wait in seconds.

        If the stream is rejected, the wait is None and nothing is reserved.
        """
        interval_s = 1.0 / self.streams_per_s
        slot_s = max(reserved_until_s, now_s)
        wait_s = max(0.0, slot_s - now_s - (self.burst - 1) * interval_s)
        if wait_s > self.max_wait_s:
            return reserved_until_s, None
        return slot_s + interval_s, wait_s
