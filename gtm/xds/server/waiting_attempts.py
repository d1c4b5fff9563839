# SPDX-License-Identifier: Apache-2.0
"""Counts a slow attempt once in each latency bucket that it reaches. Pure.

A gateway samples waiting attempts on a timer, which fires early or late on a busy machine. A sample counts
only if the attempt's own clock has reached the bucket, so the timer can miss an attempt but cannot count a
prompt one. A missed attempt is added when it leaves the bucket.
"""

from collections.abc import Sequence

SAMPLE_MS = 4300
"""The period of the timer. Its runs come a little after the starts of the buckets, so few are too early."""
BUCKET_STARTS_MS = (4100, 8200, 17000, 33000)
"""The bounds from `UNANSWERED_MS` on, as Envoy's histograms apply them: with two significant digits."""


class WaitingAttempts:
    """The number of attempts that wait in each bucket but the last, by series."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[str, int], int] = {}

    def count_entries(self, series: str, sampled: Sequence[int], ended: Sequence[int]) -> list[int]:
        """Return the attempts that entered each bucket, given one report's samples and ended attempts."""
        entered = list(sampled)
        for bucket in reversed(range(len(entered) - 1)):
            left = entered[bucket + 1] + (ended[bucket] if ended else 0)
            waiting = self._waiting.pop((series, bucket), 0) + entered[bucket] - left
            if waiting > 0:
                self._waiting[series, bucket] = waiting
            else:
                entered[bucket] -= waiting
        return entered
