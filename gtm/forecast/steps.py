# SPDX-License-Identifier: Apache-2.0
"""The five-minute steps in which demand is recorded and forecast."""

from datetime import UTC, datetime

STEP_S = 300
HOUR, DAY, WEEK = 12, 288, 2016
"""Lengths in steps."""
HISTORY_DAYS = 22
"""Three weeks for the weekly models, and a day to compare their level with."""
HISTORY_STEPS = HISTORY_DAYS * DAY
MAX_HORIZON_S = WEEK * STEP_S


def step_at(time_s: float) -> int:
    """Return the number of the step that contains a Unix time."""
    return int(time_s // STEP_S)


def format_utc_minute(time_s: float) -> str:
    """Format a Unix time to the minute."""
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%d %H:%M} UTC"
