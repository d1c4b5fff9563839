# SPDX-License-Identifier: Apache-2.0
"""Checks, writes and audits an operator's failback."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.health.fleet import view_fleet
from gtm.incidents.wording import MAX_NAMED, abbreviate_names
from gtm.model.errors import StaleWrite
from gtm.model.failback_result import FailbackResult
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.world import World
from gtm.routing.failback import Failback, plan_failback
from gtm.routing.guards.wait_period import check_wait
from gtm.routing.inputs.service import all_service_inputs
from gtm.routing.shares.failover_groups import group_of, with_group_members
from gtm.routing.single_active.commands import move_command
from gtm.runtime.retry import Backoff
from gtm.store import codec, keys
from gtm.store.protocol import Compare, Put

_SERVICES_PER_WRITE = 50
"""etcd allows 128 operations in a transaction."""
_ATTEMPTS = 8


async def fail_back(
    manager: Manager, names: Sequence[str], cluster: str, actor: Actor | None
) -> FailbackResult:
    """End the wait of the named services. Without an actor, only report what would happen.

    Raises NotFound for an unknown name, and GuardRefused during an override lock or a wait period.
    """
    world = manager.world
    services = _service_keys(world, names, cluster)
    result = await asyncio.to_thread(_preview, world, services, cluster)
    failed_checks = await asyncio.to_thread(_check_wait_period, world, result.returning)
    failed_checks += await transactions.override_lock_errors(manager.store)
    if actor is None:
        result.refused += failed_checks
        return result
    transactions.raise_unless_forced(failed_checks, actor)
    waiting = [key for key in services if str(key) in result.returning]
    result.returning = {}
    for start in range(0, len(waiting), _SERVICES_PER_WRITE):
        write = partial(_write, manager, waiting[start : start + _SERVICES_PER_WRITE], cluster, actor)
        # Planners write the same ledgers.
        result.returning |= await Backoff(0.1, 2.0).call(write, retry_on=StaleWrite, max_attempts=_ATTEMPTS)
    result.refused += [
        f"{key}: its state has just changed" for key in waiting if str(key) not in result.returning
    ]
    return result


def _service_keys(world: World, names: Sequence[str], cluster: str) -> list[ServiceKey]:
    known = {str(key): key for key in world.global_services()}
    errors = [f"{name}: there is no such service; see `gtm services`" for name in names if name not in known]
    if cluster and cluster not in world.cluster_names():
        errors.append(f"{cluster}: there is no such cluster (known: {', '.join(world.cluster_names())})")
    if errors:
        raise NotFound(errors)
    return [known[name] for name in dict.fromkeys(names)]


def _plan(world: World, services: Sequence[ServiceKey], cluster: str) -> dict[ServiceKey, Failback]:
    others = {str(key) for key in world.global_services().keys() - set(services)}
    inputs = all_service_inputs(world, view_fleet(world), others)
    return {service.key: plan_failback(service, cluster) for service in inputs}


def _preview(world: World, services: Sequence[ServiceKey], cluster: str) -> FailbackResult:
    resources = world.global_services()
    failbacks = _plan(world, with_group_members(services, resources, resources), cluster)
    unnamed = {key: failback for key, failback in failbacks.items() if key not in services}
    result, not_waiting = FailbackResult({}, [], []), []
    for key in services:
        failback = failbacks[key]
        obstacles = [f"{key}: {text}" for text in failback.obstacles]
        if resources[key].spec.routing.single_active:
            result.refused.append(f"{key} is single-active; use `{move_command(world, key, cluster)}`")
        elif failback.clusters:
            result.returning[str(key)] = failback.clusters
            result.notes += obstacles
        elif obstacles:
            result.refused += obstacles
        else:
            not_waiting.append(str(key))
        result.notes += _group_notes(world, key, unnamed)
    if len(not_waiting) > MAX_NAMED:
        result.notes.append(f"{abbreviate_names(not_waiting)} do not wait for a failback")
    else:
        result.notes += [f"{name} does not wait for a failback" for name in not_waiting]
    return result


def _group_notes(world: World, key: ServiceKey, unnamed: Mapping[ServiceKey, Failback]) -> Iterator[str]:
    """A service returns only together with its failover group."""
    resources = world.global_services()
    for member, failback in unnamed.items():
        if group_of(member, resources[member]) == group_of(key, resources[key]):
            waits = [f"it still waits for a failback to {cluster}" for cluster in failback.clusters]
            for text in (*waits, *failback.obstacles):
                yield f"{key} returns only together with {member}: {text}"


def _check_wait_period(world: World, returning: Mapping[str, Sequence[str]]) -> list[str]:
    """A failback moves the same traffic as a force-up of the healthy cluster would."""
    force_up = partial(Override, action=Action.FORCE_UP, owner="", reason="", created_at=world.clock)
    moves = [
        force_up(cluster=name, service=service) for service, names in returning.items() for name in names
    ]
    return check_wait(world, (), moves)


async def _write(
    manager: Manager, services: Sequence[ServiceKey], cluster: str, actor: Actor
) -> dict[str, list[str]]:
    world = manager.world
    planned = await asyncio.to_thread(_plan, world, services, cluster)
    failbacks = {key: failback for key, failback in planned.items() if failback.clusters}
    if not failbacks:
        return {}
    puts = [
        Put(keys.service_ledger(key), codec.encode(failback.ledger)) for key, failback in failbacks.items()
    ]
    compares = [Compare(put.key, world.revisions.get(put.key, 0)) for put in puts]
    compares += await transactions.require_unlocked(manager.store, actor)
    returning = {str(key): failback.clusters for key, failback in failbacks.items()}
    await transactions.commit(
        manager.store, world, compares, puts, actor, "failback", {"returning": returning}
    )
    return returning
