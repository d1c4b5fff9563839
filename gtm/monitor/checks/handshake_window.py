# SPDX-License-Identifier: Apache-2.0
"""Limits the concurrent TLS handshakes with one server to what both ends complete promptly. It does no IO.

Without a limit, checks queue up at a server that is short of CPU, delay its visitors, and time out. Like
TCP's congestion window, the limit grows while handshakes are fast, so a distant server gets all its checks.
"""

import math

from gtm.model.ids import MonotonicTime

MIN_SIZE = 8
HUNG_S = 0.5
"""After this long without progress, a server is not busy but hung, and its checks must fail on time."""
_MAX_QUEUEING_S = 0.1


class HandshakeWindow:
    """A check holds a slot from `enter` until `leave`. Any object can identify it."""

    def __init__(self) -> None:
        self._size = MIN_SIZE
        self._connecting_since: dict[object, MonotonicTime] = {}
        self._handshaking_since: dict[object, MonotonicTime] = {}
        self._progressed_at = -math.inf
        self._fastest_s = math.inf

    def has_room(self, now: MonotonicTime) -> bool:
        is_hung = self._handshaking_since and now - self._progressed_at > HUNG_S
        return bool(is_hung) or self._used(now) < self._size

    def enter(self, check: object, now: MonotonicTime) -> None:
        self._connecting_since[check] = now

    def start_handshake(self, check: object, now: MonotonicTime) -> None:
        if not self._handshaking_since:
            self._progressed_at = now
        self._connecting_since.pop(check, None)
        self._handshaking_since[check] = now

    def finish_handshake(self, check: object, now: MonotonicTime, timeout_s: float) -> None:
        self._progressed_at = now
        took_s = now - self._handshaking_since[check]
        self._fastest_s = min(self._fastest_s, took_s)
        # A handshake takes one round trip or two.
        if took_s - 2 * self._fastest_s > min(_MAX_QUEUEING_S, timeout_s / 8):
            self._size = max(MIN_SIZE, self._size - 1)
        elif 2 * self._used(now) > self._size:
            self._size += 1
        self.leave(check)

    def leave(self, check: object) -> None:
        self._connecting_since.pop(check, None)
        self._handshaking_since.pop(check, None)

    def _used(self, now: MonotonicTime) -> int:
        """While the server drops packets, an attempt to connect does not mean that a handshake follows."""
        drops_packets = now - next(iter(self._connecting_since.values()), now) > HUNG_S
        return len(self._handshaking_since) + (0 if drops_packets else len(self._connecting_since))
