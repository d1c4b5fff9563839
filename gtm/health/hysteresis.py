# SPDX-License-Identifier: Apache-2.0
"""Rise and fall counters that turn individual probe results into a stable health state."""

from dataclasses import dataclass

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


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeState:
    """`up` is None until decided.

    `results_against_state` counts consecutive contrary results, or failures until then.
    """

    up: bool | None = None
    results_against_state: int = 0


UNKNOWN = ProbeState()


def next_probe_state(state: ProbeState, probe_passed: bool, thresholds: RiseFallThresholds) -> ProbeState:
    """Return the state after one more probe result.

    A first success marks a new target up immediately. Every other change must reach its threshold, because
    one lost probe says little even about a new target.
    """
    if state.up is None and probe_passed:
        return ProbeState(up=True)
    if probe_passed == state.up:
        return ProbeState(up=state.up) if state.results_against_state else state
    streak = state.results_against_state + 1
    if streak >= (thresholds.rise if probe_passed else thresholds.fall):
        return ProbeState(up=probe_passed)
    return ProbeState(up=state.up, results_against_state=streak)
