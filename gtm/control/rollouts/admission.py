# SPDX-License-Identifier: Apache-2.0
"""The safety checks for starting, resuming and promoting a rollout. Pure.

They are the checks of drills and drains, limited to the rollout's service and clusters. `pause` and `abort`
have none.
"""

from gtm.drill.safety_checks import check_fresh, operator_overrides
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.plan import RoutingPlan
from gtm.model.recovery_run import move_override_id
from gtm.model.rollout import RolloutPhase, RolloutRecord
from gtm.model.world import World
from gtm.routing.guards.overrides import check_override
from gtm.routing.guards.wait_period import check_drill_wait


def check_settled(world: World, plan: RoutingPlan, service: ServiceKey, record: RolloutRecord) -> list[str]:
    """Reject more traffic for the new version during an incident or maintenance in the rollout's clusters."""
    service_plan = plan.services.get(str(service))
    clusters = {name for name in record.clusters if service_plan is None or name in service_plan.clusters}
    clusters |= set(record.new_clusters)
    moved = [
        f"a recovery plan has moved {service} away from {name}; run that plan instead"
        for name in record.new_clusters
        if move_override_id(str(service), name) in world.overrides
    ]
    return [*check_fresh(world, plan, clusters), *moved] + [
        f"{override_id} by {override.owner} is active on {override.cluster}; end it first"
        for override_id, override in operator_overrides(world)
        if override.cluster in clusters and override.service in ("", str(service))
    ]


def check_start(world: World, plan: RoutingPlan, service: ServiceKey, record: RolloutRecord) -> list[str]:
    """Return the failed safety checks of a new run. `world` still holds the service's previous run."""
    return [
        *_check_serving_version(world.rollouts.get(service), record),
        *check_settled(world, plan, service, record),
        *check_drill_wait(world, str(service)),
        *_check_capacity(world, plan, service, record),
    ]


def check_promotion(record: RolloutRecord, actor_name: str, *, skip_remaining_steps: bool) -> list[str]:
    """A promotion passes only as a second person's approval of a step that has passed its checks."""
    if skip_remaining_steps:
        return ["--full skips the checks and approvals of all remaining steps"]
    if record.phase is not RolloutPhase.AWAITING_APPROVAL:
        return [f"{record.name} is not waiting for approval, so promoting it skips the checks of its step"]
    return (
        [f"{actor_name} started {record.name}, so somebody else must approve it"]
        if actor_name == record.owner
        else []
    )


def _check_serving_version(previous_run: RolloutRecord | None, new_run: RolloutRecord) -> list[str]:
    """Reject a run whose first step would move most traffic, unchecked, to a version that has none."""
    if previous_run is None:
        return []
    succeeded = previous_run.phase is RolloutPhase.SUCCEEDED
    if new_run.moves_subsets:
        serving = previous_run.new_subset if succeeded else previous_run.old_subset
        is_old_version_unused = bool(serving) and new_run.old_subset != serving
    else:
        is_old_version_unused = bool(
            set(new_run.old_clusters)
            & set(previous_run.old_clusters if succeeded else previous_run.new_clusters)
        )
    if not is_old_version_unused:
        return []
    serving_version = previous_run.new_version if succeeded else previous_run.old_version
    refusal = (
        f"rollout {previous_run.name} left the traffic on {serving_version}, so starting from "
        f"{new_run.old_version} would move traffic there without checks; set `from` to {serving_version}"
    )
    return [refusal]


def _check_capacity(world: World, plan: RoutingPlan, service: ServiceKey, record: RolloutRecord) -> list[str]:
    """A move between clusters ends like a drain of the old ones, so it must pass a drain's checks."""
    service_plan = plan.services.get(str(service))
    clusters = service_plan.clusters if service_plan else {}
    if not any(clusters[name].healthy for name in record.new_clusters if name in clusters):
        return []  # the rollout waits until the new clusters are deployed
    world = world.evolve(rollouts=world.rollouts.delete(service)) if service in world.rollouts else world
    for name in record.old_clusters:
        drain = Override(
            cluster=name,
            action=Action.DRAIN,
            service=str(service),
            owner=record.owner,
            reason=record.reason,
            created_at=world.clock,
            step=1.0,
        )
        if failed_checks := check_override(world, drain):
            return [f"the last step is equivalent to a drain: {refusal}" for refusal in failed_checks]
        world = world.evolve(overrides=world.overrides.set(f"rollout-{name}", drain))
    return []
