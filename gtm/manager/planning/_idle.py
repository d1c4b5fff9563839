# SPDX-License-Identifier: Apache-2.0
"""Carries a plan forward without planning, while only plan time and heartbeats advance. Pure."""

from dataclasses import fields, replace
from operator import attrgetter, is_

import msgspec

from gtm.manager.planning.cycle import Cycle
from gtm.model.world import World
from gtm.routing.compute import PlanCache

_ADVANCING_FIELDS = ("position", "clock", "heartbeats", "revisions")
_other_fields = attrgetter(
    *(field.name for field in fields(World) if field.init and field.name not in _ADVANCING_FIELDS)
)


def carry_forward(previous: Cycle, world: World) -> Cycle | None:
    """Return the result of `next_cycle` if nothing can be due, or None if `world` needs planning."""
    before, cache = previous.stored_world, previous.plan_cache
    if before is None or cache is None or not previous.settled:
        return None
    if not _only_time_passed(before, world) or _depends_on_time(cache) or previous.host_writes.is_due(world):
        return None
    full_world = world
    if previous.world is not before:  # it has implied services
        full_world = previous.world.evolve(**{name: getattr(world, name) for name in _ADVANCING_FIELDS})
    plan = msgspec.structs.replace(previous.plan, position=world.position, plan_time=world.clock)
    claims = replace(cache.host_claims, world=full_world) if cache.host_claims else None
    cache = replace(
        cache,
        fleet=replace(cache.fleet, world=full_world),
        plan=plan,
        host_claims=claims,
    )
    return replace(
        previous,
        world=full_world,
        stored_world=world,
        plan=plan,
        plan_cache=cache,
        host_writes=replace(previous.host_writes, index=claims),
    )


def _only_time_passed(before: World, after: World) -> bool:
    return (
        after.clock >= before.clock
        and all(map(is_, _other_fields(before), _other_fields(after), strict=False))
        and (after.heartbeats is before.heartbeats or set(after.heartbeats) == set(before.heartbeats))
    )


def _depends_on_time(cache: PlanCache) -> bool:
    """Return whether a timer runs, or a vote is open. Heartbeats decide which witnesses may vote."""
    return (
        bool(cache.services_to_recheck)
        or cache.plan.next_change_at is not None
        or any(clusters for _, clusters in cache.unreachable_reports.values())
        or any(
            ledger.sides or ledger.gateways or ledger.links or ledger.lost
            for ledger in cache.fleet.world.cluster_ledgers.values()
        )
        or any(view.ramps_paused_at is not None for view in cache.fleet.cluster_views.values())
    )
