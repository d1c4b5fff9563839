# SPDX-License-Identifier: Apache-2.0
"""When a link is avoided. In a history, `+` is a round with a response and `-` is a round without."""

import random

import pytest

from gtm.health.link_state import LinkState, next_link_state

UP = "+" * 10


def avoided_rounds(history):
    state, count = LinkState(), 0
    for result in history:
        state = next_link_state(state, has_response=result == "+")
        count += state.is_avoided
    return count


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        pytest.param("-" * 50, 0, id="never-reached"),
        pytest.param(UP + "---+" * 50, 0, id="short-gaps"),
        pytest.param(UP + "----", 1, id="cut"),
        pytest.param(UP + "----" + "+" * 50, 10, id="restored"),
        pytest.param(UP + "-" * 500, 100, id="left-to-the-plan"),
        pytest.param(UP + "----+" * 100, 100, id="flapping-does-not-renew-the-limit"),
        pytest.param((UP + "-" * 500) * 2, 200, id="second-outage"),
    ],
)
def test_rounds_in_which_a_link_is_avoided(history, expected):
    assert avoided_rounds(history) == expected


def test_an_hour_with_one_percent_loss_in_each_direction_avoids_nothing():
    assert avoided_rounds(random.Random(0).choices("+-", (98, 2), k=5 * 3600)) == 0
