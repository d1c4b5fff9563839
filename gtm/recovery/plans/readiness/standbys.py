# SPDX-License-Identifier: Apache-2.0
"""Finds a plan's direction, and the standbys that are scaled to zero on purpose."""

from gtm.model.document import RecoveryPlan
from gtm.model.ids import ClusterName, ServiceKey, ServiceName
from gtm.model.recovery_run import RecoveryRun, move_override_id
from gtm.model.report import ServiceReport
from gtm.model.world import World


def unfinished_run(world: World, plan: ServiceKey) -> RecoveryRun | None:
    """Return the run in progress or stopped, unless it was planned and its first check rejected it."""
    run = world.recovery_runs.get(plan)
    return run if run and run.is_outstanding else None


def active_cluster(world: World, plan: RecoveryPlan) -> str:
    """Return the cluster that a run would leave, or '' if the databases are not all in one of the two."""
    spec = plan.spec
    if spec.switchovers:
        records = [world.active.get(plan.service_key(step.service)) for step in spec.switchovers]
        clusters = {record.cluster if record else "" for record in records}
        return clusters.pop() if len(clusters) == 1 and clusters <= set(spec.clusters) else ""
    services = [plan.service_key(name) for name in spec.moved_services]

    def idleness(cluster: str) -> tuple[int, int]:
        moved_away = sum(move_override_id(str(key), cluster) in world.overrides for key in services)
        return moved_away, sum(is_scaled_to_zero(world, key, cluster) for key in services)

    return min(spec.clusters, key=idleness)


def scalable_services(plan: RecoveryPlan) -> set[ServiceKey]:
    """Return the services that move after a `run` step, which can start their endpoints."""
    services: set[ServiceKey] = set()
    follows_hook = False
    for step in plan.spec.steps:
        follows_hook |= step.run is not None
        if step.move and follows_hook:
            services.update(map(plan.service_key, step.move.services))
    return services


def is_scaled_to_zero(world: World, service: ServiceKey, cluster: str) -> bool:
    report = _report(world, service, cluster)
    return report is not None and all(counts.total == counts.draining for counts in report.localities)


def idle_standbys(world: World) -> set[tuple[ServiceName, ClusterName]]:
    """Return where services are out of rotation by design: scaled to zero, or being started by a run."""
    idle = set()
    for key, plan in world.recovery_plans().items():
        run, active = unfinished_run(world, key), active_cluster(world, plan)
        for service in scalable_services(plan):
            if active and is_scaled_to_zero(world, service, standby := plan.spec.other_cluster(active)):
                idle.add((str(service), standby))
            if run and move_override_id(str(service), run.source) not in world.overrides:
                idle.add((str(service), run.target))
    return idle


def _report(world: World, service: ServiceKey, cluster: str) -> ServiceReport | None:
    return world.services[service].get(cluster) if service in world.services else None
