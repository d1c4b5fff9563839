# SPDX-License-Identifier: Apache-2.0
"""The readiness of sites and recovery plans, and requests to check it now."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from msgspec import structs

from gtm.api.adapter import Routes, service_in_path
from gtm.api.handlers._forwarding import current_peer_problems
from gtm.api.roles import Caller, Role, namespace_error
from gtm.control.api_backend import ApiBackend
from gtm.control.hook_orders import HookOrders
from gtm.control.manager import Manager
from gtm.control.views.outage import etcd_members_of, outage_checks_of
from gtm.control.views.readiness import observer_of
from gtm.control.writes.readiness import refresh_checks
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import ServiceKey
from gtm.model.readiness import CheckStatus, PlanReadiness, ReadinessRecord, RecoveryStatus, RefreshedChecks
from gtm.model.world import World
from gtm.recovery.plans.readiness.roles import last_checks
from gtm.recovery.plans.readiness.schedule import awaited_checks
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.recovery.plans.readiness.standbys import unfinished_run

routes = Routes()


@routes.get("recovery")
async def status(manager: ApiBackend, caller: Caller) -> RecoveryStatus:
    """Show whether each site can be lost, and whether each recovery plan is ready.

    Only the operators of a plan's namespace get the reasons that its checks printed.
    """
    etcd = await etcd_members_of(manager)
    checks = outage_checks_of(manager)
    failing = [name for name, result in checks.clusters.items() if not result.passed] if checks else []
    peer_problems = await current_peer_problems(manager)
    observer = replace(observer_of(manager), failing_clusters=frozenset(failing), peer_problems=peer_problems)
    world = manager.world
    report = await asyncio.to_thread(recovery_status, world, manager.plan, observer, etcd, manager.plan_cache)
    plans = await asyncio.gather(*(_detailed(manager, world, plan, caller) for plan in report.plans))
    return structs.replace(report, plans=tuple(plans), revision=world.position.revision)


@routes.post("recovery/{namespace}/{name}/refresh", scope=service_in_path)
async def refresh(manager: Manager, key: ServiceKey) -> RefreshedChecks:
    """Run a RecoveryPlan's checks now. Each starts at most once in 5 s, however often callers ask."""
    return await refresh_checks(manager, key)


async def _detailed(
    manager: Manager, world: World, readiness: PlanReadiness, caller: Caller
) -> PlanReadiness:
    key, checks = ServiceKey.parse(readiness.plan), readiness.checks
    may_read = caller.role.includes(Role.OPERATOR) and not namespace_error(caller, [readiness.plan])
    if manager.connected:
        with suppress(StoreUnavailable):
            if may_read:
                checks = tuple([await _with_reasons(manager, world, key, check) for check in checks])
            if stopped := await _stopped_check(manager, world, key):
                checks = (*checks, stopped if may_read else structs.replace(stopped, reasons=()))
    record = world.readiness.get(key, ReadinessRecord())
    awaited = awaited_checks(world, world.recovery_plans()[key], record)
    return structs.replace(readiness, checks=checks, awaited_checks=awaited)


async def _stopped_check(manager: Manager, world: World, key: ServiceKey) -> CheckStatus | None:
    """No periodic check runs while a run is stopped, so show the check that stopped it."""
    run = unfinished_run(world, key)
    step = run.current_step if run else None
    if step is None or (step.action, step.state) != ("check", "failed") or not step.order_id:
        return None
    orders = HookOrders(manager.store, manager.signer)
    if (result := await orders.result(step.cluster, step.order_id)) is None:
        return None
    return CheckStatus(
        service=step.services[0],
        cluster=step.cluster,
        hook=step.hook,
        passed=False,
        role=result.database_role,
        checked_ago_s=round(max(0.0, world.clock - (step.started_at or world.clock)), 1),
        has_reasons=bool(result.printed_reasons),
        reasons=result.printed_reasons,
    )


async def _with_reasons(manager: Manager, world: World, key: ServiceKey, check: CheckStatus) -> CheckStatus:
    orders = HookOrders(manager.store, manager.signer)
    for last in last_checks(world, world.recovery_plans()[key], ServiceKey.parse(check.service).name):
        if last and last.has_reasons and last.order.cluster == check.cluster:
            result = await orders.result(check.cluster, last.order.id)
            return structs.replace(check, reasons=result.printed_reasons if result else ())
    return check
