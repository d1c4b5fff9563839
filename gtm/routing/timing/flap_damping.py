# SPDX-License-Identifier: Apache-2.0
"""Flap damping: a cluster that failed repeatedly waits longer before it returns to rotation.

Removals are never delayed. Each failure adds 1000, even while suppressed, and the half-life is 60 s. Above
2000 the cluster is suppressed until the penalty falls to 750, for at most 5 minutes.
"""

import math

PENALTY_PER_FAILURE = 1000.0
HALF_LIFE_S = 60.0
SUPPRESS_ABOVE = 2000.0
REUSE_BELOW = 750.0
MAX_SUPPRESS_S = 300.0
FORGET_BELOW = 50.0
MAX_PENALTY = REUSE_BELOW * 2 ** (MAX_SUPPRESS_S / HALF_LIFE_S)
"""The maximum penalty, which takes exactly the longest wait to decay."""

TimestampedFlapPenalty = tuple[float, float]
"""The plan time of the last failure and the penalty at that time."""


def decayed_penalty(penalty: TimestampedFlapPenalty, now: float) -> float:
    failed_at, value = penalty
    age = max(0.0, now - failed_at)
    return value * 0.5 ** (age / HALF_LIFE_S) if math.isfinite(age) else 0.0


def penalty_after_failure(penalty: TimestampedFlapPenalty | None, now: float) -> TimestampedFlapPenalty:
    before = decayed_penalty(penalty, now) if penalty is not None else 0.0
    return (now, round(min(MAX_PENALTY, before + PENALTY_PER_FAILURE), 1))


def reuse_at(penalty: TimestampedFlapPenalty | None) -> float | None:
    """Return when a suppressed cluster may return, or None if its last failure did not suppress it."""
    if penalty is None or not SUPPRESS_ABOVE < penalty[1] < math.inf:
        return None
    return penalty[0] + min(MAX_SUPPRESS_S, HALF_LIFE_S * math.log2(penalty[1] / REUSE_BELOW))
