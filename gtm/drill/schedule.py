# SPDX-License-Identifier: Apache-2.0
"""When a scheduled drill is due. Pure: the time is passed in. All times are UTC."""

import datetime as dt

from gtm.model.document.drill_plan import SchedulePart

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_LOOKAHEAD_DAYS = 400


def is_due(schedule: SchedulePart, now: dt.datetime, last_run_day: dt.date | None) -> bool:
    """Return whether `now` is in the window of a scheduled day on which the drill has not run."""
    return (
        last_run_day != now.date()
        and _is_scheduled_on(schedule, now.date())
        and schedule.earliest <= now.strftime("%H:%M") <= schedule.latest
    )


def next_run(schedule: SchedulePart, now: dt.datetime, last_run_day: dt.date | None) -> dt.datetime | None:
    """Return the next start time: `now` if the drill is due, or None if not within the next year."""
    for days_ahead in range(_LOOKAHEAD_DAYS):
        day = now.date() + dt.timedelta(days=days_ahead)
        if day == last_run_day or not _is_scheduled_on(schedule, day):
            continue
        begins, ends = (
            _datetime_at(day, time_of_day) for time_of_day in (schedule.earliest, schedule.latest)
        )
        if days_ahead or now < ends + dt.timedelta(minutes=1):
            return max(now, begins) if not days_ahead else begins
    return None


def _is_scheduled_on(schedule: SchedulePart, day: dt.date) -> bool:
    is_listed = day in schedule.dates or DAYS[day.weekday()] in schedule.days
    return is_listed and day not in schedule.blocked


def _datetime_at(day: dt.date, time_of_day: str) -> dt.datetime:
    return dt.datetime.combine(day, dt.time.fromisoformat(time_of_day), dt.UTC)
