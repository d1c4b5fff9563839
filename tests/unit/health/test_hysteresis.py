# SPDX-License-Identifier: Apache-2.0
"""Probe results turn a state over only when they persist."""

import pytest

from gtm.health.hysteresis import UNKNOWN, ProbeState, RiseFallThresholds, next_probe_state
from gtm.model.errors import ConfigError


def run(results: str) -> list[bool | None]:
    state, seen = UNKNOWN, []
    for mark in results:
        state = next_probe_state(state, mark == "+", RiseFallThresholds())
        seen.append(state.up)
    return seen


def test_a_first_success_decides_at_once() -> None:
    assert run("+") == [True]
    assert run("--+") == [None, None, True]


def test_first_failures_must_persist_like_later_ones() -> None:
    assert run("---") == [None, None, False]


def test_three_failures_in_a_row_make_it_fall() -> None:
    assert run("+--+---") == [True, True, True, True, True, True, False]


def test_five_successes_in_a_row_make_it_rise() -> None:
    assert run("---++++-+++++")[-2:] == [False, True]


def test_agreement_clears_the_streak() -> None:
    assert next_probe_state(
        ProbeState(up=True, results_against_state=2), True, RiseFallThresholds()
    ) == ProbeState(up=True)


def test_a_threshold_below_one_is_refused_with_every_fault() -> None:
    with pytest.raises(ConfigError) as caught:
        RiseFallThresholds(rise=0, fall=-1)
    assert len(caught.value.faults) == 2
