# SPDX-License-Identifier: Apache-2.0
"""Computes the progress of a ramp-up or drain at a plan time.

Any numbers are accepted: with an invalid step or period, the ramp finishes immediately.
"""

import math
from dataclasses import dataclass

from gtm.model.ids import PlanTime

MAX_RAMP_STEPS = 10**6


@dataclass(frozen=True, slots=True)
class StepRamp:
    """A ramp that starts at `step_fraction` at plan time `started_at`, and adds as much at each step."""

    started_at: PlanTime
    step_fraction: float
    step_interval_s: float

    def percent(self, now: float) -> int:
        """Return the level at `now`, from 1 to 100. The first step applies immediately."""
        if not 0 < self.step_fraction < 1:
            return 100
        return max(1, min(100, int(round(self._steps_taken(now) * self.step_fraction * 100, 6))))

    @property
    def ends_at(self) -> float:
        if not 0 < self.step_fraction < 1 or not 0 < self.step_interval_s < math.inf:
            return self.started_at
        return (
            self.started_at
            + (math.ceil(round(min(MAX_RAMP_STEPS, 1 / self.step_fraction), 9)) - 1) * self.step_interval_s
        )

    def next_step_at(self, now: float) -> float | None:
        """Return the time of the next step, or None if the ramp is complete."""
        if self.percent(now) >= 100 or not self._is_valid(now):
            return None
        return self.started_at + self._steps_taken(now) * self.step_interval_s

    def _steps_taken(self, now: float) -> int:
        if not self._is_valid(now):
            return MAX_RAMP_STEPS
        steps = int(min(MAX_RAMP_STEPS, max(0.0, now - self.started_at) // self.step_interval_s))
        # Use the same products as `next_step_at`, so that rounding never skips or repeats a step.
        if self.started_at + steps * self.step_interval_s > now and steps > 0:
            steps -= 1
        elif self.started_at + (steps + 1) * self.step_interval_s <= now:
            steps += 1
        return 1 + steps

    def _is_valid(self, now: float) -> bool:
        return 0 < self.step_interval_s < math.inf and math.isfinite(now - self.started_at)


def resume_ramp(current_percent: int, now: float, step_fraction: float, step_interval_s: float) -> StepRamp:
    """Return a ramp that is at about `current_percent` at `now` and continues from there."""
    steps = max(1, round(current_percent / 100 / step_fraction)) if 0 < step_fraction < 1 else 1
    return StepRamp(now - (steps - 1) * max(0.0, step_interval_s), step_fraction, step_interval_s)
