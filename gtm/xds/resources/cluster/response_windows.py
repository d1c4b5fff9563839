# SPDX-License-Identifier: Apache-2.0
"""Chooses the HTTP/2 window for a peer's responses from the round trip to that peer (ADR 0034). Pure.

A stream carries one window in each round trip, and a stalled reader holds one window in memory. A new window
replaces the peer's idle connections, so there are few steps, and they overlap.
"""

from collections.abc import Mapping
from typing import NamedTuple

from gtm.model.ids import ClusterName
from gtm.xds.resources.listener.http_limits import RESPONSE_WINDOW

ResponseWindows = Mapping[ClusterName, int]
"""The window in bytes of each peer that needs more than `RESPONSE_WINDOW`."""

_STEPS = ((0.0, RESPONSE_WINDOW), (0.025, 2 << 20), (0.060, 4 << 20))
"""The round trip in seconds at which each window starts. The windows are near 50 MB/s times that time."""
_SHRINK_BELOW = 2 / 3
"""A window stays until the round trip falls below this share of the one at which it starts."""
_SAMPLES = 10


class PeerDistance(NamedTuple):
    round_trips_s: tuple[float, ...] = ()
    window: int = RESPONSE_WINDOW

    def with_sample(self, round_trip_s: float) -> PeerDistance:
        """Queues only lengthen a round trip, so the shortest recent sample counts."""
        samples = (*self.round_trips_s, round_trip_s)[-_SAMPLES:]
        windows = (
            window
            for start_s, window in _STEPS
            if min(samples) >= start_s * (_SHRINK_BELOW if window <= self.window else 1)
        )
        return PeerDistance(samples, max(windows))
