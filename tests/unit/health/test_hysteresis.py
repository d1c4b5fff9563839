# SPDX-License-Identifier: Apache-2.0
"""A health state changes only after several consecutive probe results contradict it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.health.hysteresis import UNKNOWN, ProbeState, ProbeTable, RiseFallThresholds, next_probe_state
from gtm.model.errors import ConfigError


def run(results: str) -> list[bool | None]:
    state, seen = UNKNOWN, []
    for mark in results:
        state = next_probe_state(state, mark == "+", RiseFallThresholds())
        seen.append(state.up)
    return seen


def test_the_first_success_marks_an_unknown_target_healthy() -> None:
    assert run("+") == [True]
    assert run("--+") == [None, None, True]


def test_an_unknown_target_becomes_unhealthy_only_after_three_failures() -> None:
    assert run("---") == [None, None, False]


def test_three_consecutive_failures_mark_a_target_unhealthy() -> None:
    assert run("+--+---") == [True, True, True, True, True, True, False]


def test_five_consecutive_successes_mark_a_target_healthy() -> None:
    assert run("---++++-+++++")[-2:] == [False, True]


def test_a_result_that_matches_the_state_resets_the_counter() -> None:
    assert next_probe_state(ProbeState(True, (False, False)), True, RiseFallThresholds()) == ProbeState(True)


@given(
    st.lists(st.tuples(st.sampled_from("ab"), st.sampled_from("xy"), st.integers(-1, 2)), max_size=80),
    st.integers(1, 4),
    st.integers(1, 4),
)
def test_each_row_follows_the_last_rise_or_fall_results_of_its_own_address_and_check(history, rise, fall):
    table, results_by_key = ProbeTable(), {}
    for address, check, grade in history:
        results = results_by_key.setdefault((address, check), [])
        results.append(grade)
        expected = before = table[address, check].confirmed
        if before is None and grade > 0:
            expected = grade
        elif len(results) >= fall and (before is None or max(results[-fall:]) < before):
            expected = max(results[-fall:])
        elif len(results) >= rise and before is not None and min(results[-rise:]) > before:
            expected = min(results[-rise:])
        assert (
            table.record((address, check), grade, RiseFallThresholds(rise=rise, fall=fall)).confirmed
            == expected
        )


def test_each_threshold_below_one_is_a_validation_error() -> None:
    with pytest.raises(ConfigError) as caught:
        RiseFallThresholds(rise=0, fall=-1)
    assert len(caught.value.faults) == 2
