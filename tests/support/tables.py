# SPDX-License-Identifier: Apache-2.0
"""Test tables whose rows have names."""

import pytest


def rows(names, table):
    """Run a test once for each row of `table`, whose keys are the test IDs."""
    return pytest.mark.parametrize(names, table.values(), ids=list(table))
