# SPDX-License-Identifier: Apache-2.0
"""Finds a recovery drill's direction and effect, and decides whether it may start. It does no IO."""

from msgspec.structs import replace

from gtm.drill.records import RecoveryBaseline
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_recovery import RecoveryFault
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.readiness import Readiness
from gtm.model.recovery_run import move_override_id
from gtm.model.world import World
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import Observer
from gtm.recovery.plans.readiness.standbys import active_cluster, is_scaled_to_zero
from gtm.routing.single_active.following import group_members


def with_direction(world: World, spec: DrillPlanSpec) -> DrillPlanSpec:
    """Fill in the clusters that a `recovery` fault omits."""
    fault = spec.recovery
    plan = world.recovery_plans().get(ServiceKey.parse(fault.plan)) if fault else None
    if fault is None or plan is None or not (active := active_cluster(world, plan)):
        return spec
    clusters = {"cluster": fault.cluster or active, "to": fault.to or plan.spec.other_cluster(active)}
    action = spec.method[0].model_copy(update={"provider": fault.model_copy(update=clusters)})
    return spec.model_copy(update={"method": (action,)})


def unready_reason(world: World, plan: str, observer: Observer) -> str:
    readiness = fleet_readiness(world, observer).get(ServiceKey.parse(plan))
    if readiness is None:
        return f"there is no RecoveryPlan {plan}"
    if readiness.state is Readiness.READY:
        return ""
    return f"{plan} is not ready: {'; '.join(readiness.reasons)}"


def check_recovery(
    world: World, spec: DrillPlanSpec, observer: Observer, *, is_scheduled: bool = False
) -> list[str]:
    """Return why the drill must skip its plan. `--force` overrides none of these checks."""
    if (fault := spec.recovery) is None:
        return []
    if reason := unready_reason(world, fault.plan, observer):
        return [f"{reason}; see `gtm recovery status`"]
    plan = world.recovery_plans()[ServiceKey.parse(fault.plan)]
    active = active_cluster(world, plan)
    standby = plan.spec.other_cluster(active)
    rejections = []
    if is_scheduled and not plan.spec.allow_scheduled_drills:
        rejections.append(f"{fault.plan} does not set allowScheduledDrills, so no schedule can run it")
    if fault.cluster not in (None, active) or fault.to not in (None, standby):
        rejections.append(f"{fault.plan} is active in {active}, so it can only move from there to {standby}")
    for key in map(plan.service_key, plan.spec.moved_services):
        if move_override_id(str(key), active) in world.overrides:
            rejections.append(
                f"{key} is in {standby}; run `gtm recovery run {fault.plan} --to {active}` first"
            )
        service = world.global_services().get(key)
        if service and (service.spec.routing.wait_period or 0.0) >= fault.ready_within:
            rejections.append(f"the waitPeriod of {key} could block the return; set a longer readyWithin")
    return rejections


def baseline_of(world: World, fault: RecoveryFault, *, is_scheduled: bool) -> RecoveryBaseline:
    """A standby that was scaled to zero stays drained, or the endpoints that a hook starts would serve."""
    plan = world.recovery_plans()[ServiceKey.parse(fault.plan)]
    standby = plan.spec.other_cluster(active_cluster(world, plan))
    run = world.recovery_runs.get(plan.plan_key)
    drains = (
        move_override_id(str(key), standby)
        for key in map(plan.service_key, plan.spec.moved_services)
        if not is_scaled_to_zero(world, key, standby)
    )
    return RecoveryBaseline(
        request_id=run.request_id if run else "",
        drains_to_end=tuple(name for name in drains if name not in world.overrides),
        is_scheduled=is_scheduled,
    )


def world_after_run(world: World, fault: RecoveryFault) -> World:
    """Assume that the hooks give a standby that is scaled to zero as many endpoints as the active cluster."""
    plan, source, target = world.recovery_plans().get(ServiceKey.parse(fault.plan)), fault.cluster, fault.to
    if plan is None or source is None or target is None:
        return world
    active, overrides, services = world.active, world.overrides, world.services
    for step in plan.spec.switchovers:
        database = plan.service_key(step.service)
        members = group_members(world, database) if database in world.global_services() else ()
        active = active.update(
            {key: replace(active[key], cluster=target) for key in members if key in active}
        )
    for key in map(plan.service_key, plan.spec.moved_services):
        if (opposite := move_override_id(str(key), target)) in overrides:
            overrides = overrides.delete(opposite)
        drain = Override(
            cluster=source,
            action=Action.DRAIN,
            service=str(key),
            owner="forecast",
            reason="recovery",
            created_at=world.clock,
            step=1.0,
        )
        overrides = overrides.set(move_override_id(str(key), source), drain)
        if is_scaled_to_zero(world, key, target) and source in services[key]:
            scaled = replace(services[key][target], localities=services[key][source].localities)
            services = services.set(key, services[key].set(target, scaled))
    return world.evolve(active=active, overrides=overrides, services=services)
