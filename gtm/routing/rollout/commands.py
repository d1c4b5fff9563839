# SPDX-License-Identifier: Apache-2.0
"""The operator's commands. Each returns the new record, which the caller stores by compare-and-swap.

A command that does not fit the phase raises GuardRefused. Repeating `pause`, `resume` or `abort` is harmless.
"""

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.document.health_check import status_range
from gtm.model.document.rollout import Rollout, RolloutSpec
from gtm.model.errors import GuardRefused
from gtm.model.plan import ServicePlan
from gtm.model.rollout import PauseCause, RolloutLimits, RolloutPhase, RolloutRecord, RolloutStep, RolloutWave
from gtm.model.world import World
from gtm.policy.analysis.rollouts import check_rollout
from gtm.policy.finding import Severity
from gtm.routing.rollout.transitions import begin_step, describe_step, enter_phase, next_step, succeed


def start(
    world: World,
    rollout: Rollout,
    *,
    run_id: str,
    actor: str,
    reason: str = "",
    pipeline_token: str = "",
    plan: ServicePlan | None = None,
) -> RolloutRecord:
    """Begin the first step. The result replaces the service's finished record, if it has one."""
    spec = rollout.spec
    previous = world.rollouts.get(rollout.service)
    if previous is not None and previous.active:
        raise GuardRefused(
            f"rollout {previous.name} of {rollout.service} is {previous.phase}; wait for it or abort it"
        )
    previous_run_failed = previous is not None and previous.phase is not RolloutPhase.SUCCEEDED
    routes = plan.routes if plan else ()
    serving = {target.cluster for route in routes for target in route.targets}
    checks = spec.checks
    ignored = {status for entry in checks.ignore_statuses or () for status in status_range(entry)}
    record = RolloutRecord(
        name=rollout.metadata.name,
        run_id=run_id,
        trigger=pipeline_token,
        owner=actor,
        reason=reason,
        old_subset=spec.subsets.old if spec.subsets else "",
        new_subset=spec.subsets.new if spec.subsets else "",
        old_clusters=tuple(sorted(set(spec.clusters.old))) if spec.clusters else (),
        new_clusters=tuple(sorted(set(spec.clusters.new))) if spec.clusters else (),
        keeps_shares=spec.clusters is not None and not serving.isdisjoint(spec.clusters.new),
        waves=_waves(world, spec),
        steps=tuple(
            RolloutStep(weight=step.weight, bake_s=step.bake, approval=step.approval) for step in spec.steps
        ),
        limits=RolloutLimits(
            min_requests=checks.min_requests,
            max_success_rate_drop=checks.max_success_rate_drop,
            latency_percentile=checks.latency_percentile,
            max_latency_ratio=checks.max_latency_ratio,
            latency_tolerance_s=checks.latency_tolerance,
            ignore_statuses=tuple(sorted(ignored)) or UNSET,
        ),
        started_at=world.clock,
        previous_run_ended_at=previous.finished_at if previous is not None and previous_run_failed else None,
    )
    return begin_step(record, 0, 0, world.clock, actor)


def pause(record: RolloutRecord, now: float, actor: str, reason: str = "") -> RolloutRecord:
    """Keep the current split until `resume`. A failed check still rolls back."""
    _require_active(record, "paused")
    if record.pause_cause is PauseCause.OPERATOR:
        return record
    message = _with_reason(f"paused by {actor}", reason)
    return enter_phase(record, RolloutPhase.PAUSED, now, message, actor=actor, cause=PauseCause.OPERATOR)


def resume(record: RolloutRecord, now: float, actor: str, reason: str = "") -> RolloutRecord:
    """End an operator's pause. It gives no approval and skips no check."""
    _require_active(record, "resumed")
    if record.phase is RolloutPhase.PROGRESSING:
        return record
    if record.phase is RolloutPhase.AWAITING_APPROVAL:
        raise GuardRefused(f"rollout {record.name} is waiting for approval; promote it")
    if record.pause_cause is not PauseCause.OPERATOR:
        hint = "It resumes by itself; `gtm rollout promote --force` skips the step"
        raise GuardRefused(f"rollout {record.name} is paused: {record.message}. {hint}")
    message = _with_reason(f"resumed by {actor} at {describe_step(record)}", reason)
    return enter_phase(replace(record, observed_at=now), RolloutPhase.PROGRESSING, now, message, actor=actor)


def promote(
    record: RolloutRecord, now: float, actor: str, reason: str = "", *, skip_all_steps: bool = False
) -> RolloutRecord:
    """Approve the current step, or skip the rest of it. With `skip_all_steps`, skip all remaining steps."""
    _require_active(record, "promoted")
    verb = "approved" if record.phase is RolloutPhase.AWAITING_APPROVAL and not skip_all_steps else "promoted"
    message = _with_reason(f"{verb} by {actor}", reason)
    record = enter_phase(record, RolloutPhase.PROGRESSING, now, message, actor=actor)
    return succeed(record, now, actor) if skip_all_steps else next_step(record, now, actor)


def abort(record: RolloutRecord, now: float, actor: str, reason: str = "") -> RolloutRecord:
    """Return all traffic to the old version. This also undoes a rollout that has succeeded."""
    if record.phase in {RolloutPhase.ABORTED, RolloutPhase.ROLLED_BACK}:
        return record
    return enter_phase(
        record, RolloutPhase.ABORTED, now, _with_reason(f"aborted by {actor}", reason), actor=actor
    )


def _waves(world: World, spec: RolloutSpec) -> tuple[RolloutWave, ...]:
    """Return the resource's waves, followed by one for the active clusters that they omit."""
    if spec.clusters is not None:
        return (RolloutWave(clusters=tuple(sorted(set(spec.clusters.new)))),)
    waves = tuple(RolloutWave(clusters=wave.clusters, approval=wave.approval) for wave in spec.waves)
    named = {name for wave in waves for name in wave.clusters}
    remaining_clusters = tuple(
        name
        for name, cluster in world.clusters().items()
        if cluster.spec.state == "active" and name not in named
    )
    return (*waves, RolloutWave(clusters=remaining_clusters)) if remaining_clusters or not waves else waves


def _require_active(record: RolloutRecord, action_past_tense: str) -> None:
    if not record.active:
        raise GuardRefused(
            f"rollout {record.name} has ended ({record.phase}) and cannot be {action_past_tense}"
        )


def _with_reason(message: str, reason: str) -> str:
    return f"{message}: {reason}" if reason else message


def start_errors(world: World, rollout: Rollout) -> list[str]:
    """Return a message for each service, subset or cluster that the Rollout names and that does not exist."""
    service = world.global_services().get(rollout.service)
    findings = check_rollout(rollout, service, world.destination_rules(), world.cluster_names())
    return [
        f"{finding.path}: {finding.message}" for finding in findings if finding.severity is Severity.ERROR
    ]
