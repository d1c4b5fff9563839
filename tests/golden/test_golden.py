# SPDX-License-Identifier: Apache-2.0
"""Each case's plan, IR, Envoy resources and zone match its golden files."""

import pytest

from tests.golden.render import case_names, render, stored


@pytest.mark.parametrize("case", case_names())
def test_output_matches_the_golden_files(case):
    actual, expected = render(case), stored(case)
    assert actual, "The input changes no output, so this case checks nothing."
    for name in sorted(actual.keys() | expected.keys()):
        assert actual.get(name) == expected.get(name), f"{name}: run `python -m tests.golden` if intended."
