# SPDX-License-Identifier: Apache-2.0
"""Test tables whose rows have names."""

import pytest


def rows(names, table):
    """Run a test once for each row of `table`, whose keys are the test IDs."""
    return pytest.mark.parametrize(names, table.values(), ids=list(table))


def assert_each_contains(sentences, parts):
    """There is one sentence for each part, in the same order."""
    assert len(sentences) == len(parts), sentences
    for sentence, part in zip(sentences, parts, strict=True):
        assert part in sentence
