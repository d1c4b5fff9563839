# SPDX-License-Identifier: Apache-2.0
"""Converts plan times to Unix times for the API, whose clients compare them with their own clocks. Pure."""

from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gtm.model.calendar import Calendar
from gtm.model.ids import PlanTime, UnixTime
from gtm.model.plan import RoutingPlan

_Record = TypeVar("_Record", bound=Struct)


def date_of(plan_time: PlanTime | None, calendar: Calendar) -> UnixTime | None:
    return None if plan_time is None else calendar.unix_time(plan_time)


def with_dates(record: _Record, calendar: Calendar, *fields: str) -> _Record:
    return replace(record, **{field: date_of(getattr(record, field), calendar) for field in fields})


def plan_with_dates(plan: RoutingPlan, calendar: Calendar) -> RoutingPlan:
    if not calendar.offsets:
        return plan
    return replace(
        with_dates(plan, calendar, "plan_time", "next_change_at"),
        clusters={name: with_dates(row, calendar, "silent_since") for name, row in plan.clusters.items()},
        services={name: with_dates(row, calendar, "next_change_at") for name, row in plan.services.items()},
    )
