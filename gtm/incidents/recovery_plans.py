# SPDX-License-Identifier: Apache-2.0
"""Incidents of recovery plans that stay unready, and of runs that wait for an operator."""

from collections.abc import Iterator

from gtm.incidents.database_roles import role_incidents
from gtm.model.document import RecoveryPlan
from gtm.model.incident import Activity, Incident, IncidentSeverity
from gtm.model.readiness import PlanReadiness, Readiness, ReadinessRecord
from gtm.model.recovery_run import RecoveryState
from gtm.model.world import World
from gtm.policy.analysis.denied_ports import denied_ports
from gtm.policy.analysis.lockouts import served_lockouts
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import Observer, max_age_s
from gtm.recovery.plans.readiness.sites import describe
from gtm.recovery.plans.readiness.standbys import unfinished_run
from gtm.recovery.plans.run_advice import advise

_MIN_GRACE_S, _MAX_GRACE_S = 30.0, 300.0


def recovery_incidents(world: World, observer: Observer) -> Iterator[Incident]:
    yield from _stopped_runs(world)
    plans = world.recovery_plans()
    for key, readiness in fleet_readiness(world, observer).items():
        if readiness.state is Readiness.READY or unfinished_run(world, key):
            continue
        if wrong_roles := list(role_incidents(world, plans[key], readiness, observer)):
            yield from wrong_roles
            continue
        lockouts = {lockout.describe() for lockout in served_lockouts(world, readiness.services)}
        if lockouts.issuperset(readiness.reasons):
            continue  # `port-closed` reports them.
        since = _unready_since(world, plans[key])
        grace_s = min(max(plans[key].spec.check_interval, _MIN_GRACE_S), _MAX_GRACE_S)
        if world.clock - since >= grace_s:
            closed_ports = lockouts.union(denied_ports(world, readiness.services, readiness.standby))
            yield _unready(readiness, since, has_only_closed_ports=closed_ports.issuperset(readiness.reasons))


def recovery_activity(world: World) -> Iterator[Activity]:
    for run in world.recovery_runs.values():
        if run.state is RecoveryState.RUNNING:
            yield Activity(
                kind="recovery",
                started_s=run.started_at,
                summary=f"{run.owner} is moving {run.plan} to {run.target}",
                services=tuple(sorted({name for step in run.steps for name in step.services})),
                clusters=tuple(sorted((run.source, run.target))),
            )


def _unready_since(world: World, plan: RecoveryPlan) -> float:
    """If no manager maintains the record, the plan has been unready since its evidence expired."""
    record = world.readiness.get(plan.plan_key, ReadinessRecord())
    if record.unready_since is not None:
        return record.unready_since
    expiries = (result.order.ordered_at + max_age_s(plan) for result in record.evidence.values())
    return min(expiries, default=world.clock)


def _unready(plan: PlanReadiness, since: float, *, has_only_closed_ports: bool) -> Incident:
    return Incident(
        id=f"recovery-not-ready/{plan.plan}",
        kind="recovery-not-ready",
        severity=IncidentSeverity.WARNING,
        started_s=since,
        summary=describe(plan),
        services=plan.services,
        clusters=(plan.standby,) if plan.standby else plan.clusters,
        effect=f"A recovery from the loss of {plan.active or 'a site'} may fail or lose data.",
        reaction="gtm keeps checking, but never repairs or rebuilds a standby.",
        next_step="Run `gtm recovery status` to see every reason.",
        may_be_intended=has_only_closed_ports,
    )


def _stopped_runs(world: World) -> Iterator[Incident]:
    for key, run in world.recovery_runs.items():
        if run.state is RecoveryState.STOPPED and unfinished_run(world, key):
            has_interrupted = run.is_fenced or run.outage_started_at is not None
            yield Incident(
                id=f"recovery-stopped/{run.plan}",
                kind="recovery-stopped",
                severity=IncidentSeverity.CRITICAL if has_interrupted else IncidentSeverity.WARNING,
                summary=f"the recovery of {run.plan} to {run.target} has stopped: {run.message.rstrip('.')}",
                services=tuple(sorted({name for step in run.steps for name in step.services})),
                clusters=tuple(sorted((run.source, run.target))),
                effect="The application may be unavailable."
                if has_interrupted
                else "The run has closed nothing.",
                reaction="gtm does not repeat a step by itself.",
                next_step=advise(world, run),
            )
