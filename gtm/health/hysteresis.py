# SPDX-License-Identifier: Apache-2.0
"""The table that holds the state of every health check, and the function that updates a row. Does no IO.

A result is any value with a grade, `int(result)`. A grade above 0 is a pass, so a bool is a result too.

Invariant: the confirmed grade drops to g exactly when the best of the last `fall` results has the lower grade
g, and climbs to g exactly when the worst of the last `rise` results has the higher grade g. Only the first
pass of a new row takes effect at once.
"""

from dataclasses import dataclass
from typing import NamedTuple, SupportsInt

from gtm.model.errors import ConfigError


@dataclass(frozen=True, slots=True, kw_only=True)
class RiseFallThresholds:
    """The consecutive failures (`fall`) or successes (`rise`) needed to change state.

    Raises ConfigError if either is below 1.
    """

    rise: int = 5
    fall: int = 3

    def __post_init__(self) -> None:
        errors = [
            f"{name}: {count} is below 1"
            for name, count in (("rise", self.rise), ("fall", self.fall))
            if count < 1
        ]
        if errors:
            raise ConfigError(errors)


class ProbeState[Result: SupportsInt](NamedTuple):
    """One row of the table."""

    confirmed: Result | None = None
    """The result after rise and fall, or None until the first pass or `fall` failures."""
    contrary: tuple[Result, ...] = ()
    """The latest results, oldest first, while all are better than `confirmed` or all are worse."""

    @property
    def up(self) -> bool | None:
        return None if self.confirmed is None else int(self.confirmed) > 0


UNKNOWN: ProbeState[bool] = ProbeState()


def next_probe_state[Result: SupportsInt](
    state: ProbeState[Result], result: Result, thresholds: RiseFallThresholds
) -> ProbeState[Result]:
    """Return the row after one more result. A result of the confirmed grade replaces the confirmed one."""
    confirmed, contrary = state
    grade = max(1, int(result)) if confirmed is None else int(confirmed)
    if int(result) == grade:
        return ProbeState(result)
    is_better = int(result) > grade
    if contrary and (int(contrary[-1]) > grade) != is_better:
        contrary = ()
    state = ProbeState(confirmed, (*contrary, result))
    needed = thresholds.rise if is_better else thresholds.fall
    return confirm(state) if len(state.contrary) >= needed else state


def confirm[Result: SupportsInt](state: ProbeState[Result]) -> ProbeState[Result]:
    """Confirm the smallest change that all contrary results show. The results after it keep counting."""
    grades = [int(result) for result in state.contrary]
    is_better = state.confirmed is not None and grades[0] > int(state.confirmed)
    nearest = min(grades) if is_better else max(grades)
    index = max(index for index, grade in enumerate(grades) if grade == nearest)
    return ProbeState(state.contrary[index], state.contrary[index + 1 :])


class ProbeTable[Check, Result: SupportsInt](dict[tuple[str, Check], ProbeState[Result]]):
    """The rows by address and check. An address can have any number of checks. A missing row is undecided."""

    def __missing__(self, key: tuple[str, Check]) -> ProbeState[Result]:
        return ProbeState()

    def record(
        self, key: tuple[str, Check], result: Result, thresholds: RiseFallThresholds
    ) -> ProbeState[Result]:
        """Apply one result, and return the new row."""
        self[key] = state = next_probe_state(self[key], result, thresholds)
        return state
