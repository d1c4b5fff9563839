# SPDX-License-Identifier: Apache-2.0
"""The CLI's output and the API's JSON match their golden transcripts."""

import pytest

from tests.golden.commands import STATES, state_names, transcript


@pytest.mark.parametrize("state", state_names())
def test_transcript_matches_the_golden_file(state):
    actual, expected = transcript(state), (STATES / state / "output.txt").read_text()
    for step, expected_step in zip(actual.split("\n$ "), expected.split("\n$ "), strict=True):
        assert step == expected_step, "Run `make golden` if this change is intended."
