# SPDX-License-Identifier: Apache-2.0
"""How the demo evaluates its surge step."""

import pytest

from gtm.lab.demo.results import StepResult
from gtm.lab.faults.surge import evaluate_surge
from gtm.lab.load import LoggedRequest


@pytest.mark.parametrize(
    ("peak_ms", "last_ms", "received", "error"),
    [
        (3000, 200, 2, None),
        (3000, 200, 3, "multiplied the load by 1.50"),
        (200, 200, 2, "did not overload"),
        (3000, 3000, 2, "still took 3.0 s"),
    ],
)
def test_the_surge_step_fails_on_amplification_or_slow_recovery(peak_ms, last_ms, received, error):
    times = ((0, peak_ms), (10, last_ms))
    sent = [LoggedRequest(at=at, kind="egress", source="eu", target="web", took_ms=ms) for at, ms in times]
    result = StepResult(name="surge")
    evaluate_surge(result, sent, received)
    assert [error in each for each in result.faults] == ([True] if error else [])
