# SPDX-License-Identifier: Apache-2.0
"""Scales the number of examples in property tests: an eighth by default, or all of them with TRIES=all."""

import os

DEFAULT_FRACTION = 0.125


def tries(full_count: int) -> int:
    """Return the number of examples for this run, given the number for a full run."""
    return full_count if os.environ.get("TRIES") == "all" else max(5, round(full_count * DEFAULT_FRACTION))
