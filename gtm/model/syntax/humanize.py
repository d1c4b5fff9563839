# SPDX-License-Identifier: Apache-2.0
"""Formats durations and lists for messages. Commands use it without importing pydantic."""

from collections.abc import Sequence

_SECONDS_BY_UNIT = {"days": 86_400, "h": 3600, "min": 60}


def humanize_duration(seconds: float, decimals: int = 0) -> str:
    """Format a duration in the largest unit that it fills twice, such as `90 s` or `3 h`.

    Negative values become 0.
    """
    units = ((unit, size_s) for unit, size_s in _SECONDS_BY_UNIT.items() if seconds >= 2 * size_s)
    unit, size_s = next(units, ("s", 1))
    return f"{round(max(0.0, seconds) / size_s, decimals):g} {unit}"


def join_names(names: Sequence[str], limit: int = 3) -> str:
    """For example `a, b, c and 4 more`."""
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
