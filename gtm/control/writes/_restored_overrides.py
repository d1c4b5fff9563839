# SPDX-License-Identifier: Apache-2.0
"""Moves a backup's overrides to the store's plan time, and describes them. Pure."""

import shlex

from msgspec.structs import replace

from gtm.model.ids import PlanTime
from gtm.model.override import Override, scope_flag
from gtm.model.syntax._humanize import humanize_duration
from gtm.model.world import World
from gtm.store._rebase import _shift_override


def resume_override(override: Override, saved_at: PlanTime, backup_age_s: float, world: World) -> Override:
    """Give an override the time that it had left at `saved_at`.

    The backup's age comes from wall clocks, so it only dates the start. Newer weights then still prevail.
    """
    shifted = _shift_override(override, world.clock - saved_at)
    date = world.calendar.unix_time(world.clock) - backup_age_s - (saved_at - override.created_at)
    return replace(shifted, created_at=min(shifted.created_at, world.calendar.plan_time(date)))


def describe_restored(override: Override, now: PlanTime) -> str:
    scope = f" for {override.service}" if override.service else ""
    expires_at = override.expires_at
    end = "without an expiry" if expires_at is None else f"with {humanize_duration(expires_at - now)} left"
    arguments = f"{shlex.quote(override.cluster)} {override.action} {scope_flag(override.service)}"
    return (
        f"the backup brings back the {override.action} of {override.cluster}{scope} {end} "
        f"(by {override.owner}: {override.reason}). To end it, run `gtm override clear {arguments}`"
    )
