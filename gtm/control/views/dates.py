# SPDX-License-Identifier: Apache-2.0
"""Converts plan times to Unix times for the API, whose clients compare them with their own clocks. Pure."""

from msgspec import UNSET, Struct
from msgspec.structs import replace

from gtm.model.calendar import Calendar
from gtm.model.ids import PlanTime, UnixTime
from gtm.model.impairment import Impairment
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.recovery_run import RecoveryRun
from gtm.model.single_active import Switchover


def date_of(plan_time: PlanTime | None, calendar: Calendar) -> UnixTime | None:
    return None if plan_time is None else calendar.unix_time(plan_time)


def with_dates[Record: Struct](record: Record, calendar: Calendar, *fields: str) -> Record:
    times = {field: getattr(record, field) for field in fields}
    return replace(record, **{field: date_of(at, calendar) for field, at in times.items() if at is not UNSET})


def plan_with_dates(plan: RoutingPlan, calendar: Calendar) -> RoutingPlan:
    if not calendar.offsets:
        return plan
    return replace(
        with_dates(plan, calendar, "plan_time", "next_change_at"),
        clusters={name: with_dates(row, calendar, "silent_since") for name, row in plan.clusters.items()},
        services={name: service_with_dates(row, calendar) for name, row in plan.services.items()},
    )


def service_with_dates(plan: ServicePlan, calendar: Calendar) -> ServicePlan:
    if plan.impaired is not UNSET:
        impaired = {name: _impairment_with_dates(entry, calendar) for name, entry in plan.impaired.items()}
        plan = replace(plan, impaired=impaired)
    return with_dates(plan, calendar, "next_change_at")


def _impairment_with_dates(entry: Impairment, calendar: Calendar) -> Impairment:
    if entry.penalty:
        entry = replace(entry, penalty=(calendar.unix_time(entry.penalty[0]), entry.penalty[1]))
    return with_dates(entry, calendar, "since", "stepped_at", "unsure_since", "slower_since", "retry_at")


def run_with_dates(run: RecoveryRun, calendar: Calendar) -> RecoveryRun:
    steps = tuple(
        with_dates(step, calendar, "started_at", "applied_at", "ended_at", "dns_expires_at")
        for step in run.steps
    )
    return with_dates(replace(run, steps=steps), calendar, "started_at", "ended_at", "outage_started_at")


def switchover_with_dates(switchover: Switchover, calendar: Calendar) -> Switchover:
    if switchover.reopening is not UNSET:
        reopening = with_dates(switchover.reopening, calendar, "lease_ends_at")
        switchover = replace(switchover, reopening=reopening)
    return with_dates(switchover, calendar, "updated_at")
