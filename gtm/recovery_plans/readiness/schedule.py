# SPDX-License-Identifier: Apache-2.0
"""Computes a plan's next readiness record: takes in finished checks, and adds those that are due."""

from collections.abc import Mapping

from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.hook import START_WITHIN_S, HookOrder, HookResult, HookRole, HookState
from gtm.model.readiness import CheckEvidence, CheckOrder, Readiness, ReadinessRecord
from gtm.model.world import World
from gtm.recovery_plans.readiness.evaluate import hook_problem, is_agent_live
from gtm.recovery_plans.readiness.evidence import (
    Observer,
    age_s,
    applicable_evidence,
    basis_of,
    max_age_s,
    wall_clocks,
)
from gtm.recovery_plans.readiness.standbys import active_cluster, unfinished_run

_RECHECK_S = 30.0
"""How soon a check that did not show a good standby runs again."""
_MAX_PROBLEM_LENGTH = 300
_PASSED = {HookState.SUCCEEDED: True, HookState.FAILED: False}


def next_record(
    world: World,
    plan: RecoveryPlan,
    state: Readiness,
    results: Mapping[str, HookResult],
    *,
    observer: Observer,
    unique_id: str,
) -> ReadinessRecord:
    """`state` is the plan's present readiness, and `results` has the states of its pending orders by ID."""
    record, basis = world.readiness.get(plan.plan_key, ReadinessRecord()), basis_of(world, plan)
    evidence, standby = applicable_evidence(world, plan), _cluster_to_check(world, plan)
    pending = {}
    for index, step in enumerate(plan.spec.switchovers):
        order = record.pending.get(step.service)
        if order and order.basis == basis:
            if outcome := _outcome(order, results.get(order.id), world.clock):
                evidence[step.service] = outcome
            else:
                pending[step.service] = order
        elif (
            standby
            and not hook_problem(world, plan, standby, step.check, HookRole.CHECK)
            and _is_due(world, plan, evidence.get(step.service), observer)
        ):
            pending[step.service] = CheckOrder(
                id=f"ready-{unique_id}-{index}",
                cluster=standby,
                basis=basis,
                ordered_at=world.clock,
                wall_clocks=wall_clocks(world, standby, observer),
            )
    run = world.recovery_runs.get(plan.plan_key)
    if run and sum(bool(result.passed) for result in evidence.values()) == len(plan.spec.switchovers):
        record = replace(record, protected_after_run=run.id)
    since = world.clock if record.unready_since is None else min(record.unready_since, world.clock)
    is_unready = state not in (Readiness.READY, Readiness.RUNNING)
    return replace(record, pending=pending, evidence=evidence, unready_since=since if is_unready else None)


def hook_orders(plan: RecoveryPlan, record: ReadinessRecord) -> list[HookOrder]:
    """Return the orders of a record that `next_record` returned for this plan."""
    return [
        HookOrder(
            id=order.id,
            cluster=order.cluster,
            namespace=plan.plan_key.namespace,
            name=step.check,
            role=HookRole.CHECK,
            plan=plan.metadata.name,
            from_cluster=plan.spec.other_cluster(order.cluster),
            to_cluster=order.cluster,
            service=str(plan.service_key(step.service)),
        )
        for step in plan.spec.switchovers
        if (order := record.pending.get(step.service))
    ]


def _cluster_to_check(world: World, plan: RecoveryPlan) -> str:
    """Return the standby, or '' while its agent is silent or the databases may be changing roles."""
    active = active_cluster(world, plan)
    if not active or unfinished_run(world, plan.plan_key):
        return ""
    if any(world.active[plan.service_key(step.service)].switchover for step in plan.spec.switchovers):
        return ""
    standby = plan.spec.other_cluster(active)
    return standby if is_agent_live(world, standby) else ""


def _is_due(world: World, plan: RecoveryPlan, last: CheckEvidence | None, observer: Observer) -> bool:
    if last is None:
        return True
    interval_s, objective_s = plan.spec.check_interval, plan.spec.objectives.data_loss
    if (
        not last.passed
        or last.data_age_s is None
        or (objective_s is not None and last.data_age_s > objective_s)
    ):
        interval_s = min(interval_s, _RECHECK_S)
    # After an outage, the evidence would otherwise expire before plan time makes the next check due.
    expires_soon = age_s(world, last.order, observer) > (plan.spec.check_interval + max_age_s(plan)) / 2
    return expires_soon or world.clock - last.order.ordered_at >= interval_s


def _outcome(order: CheckOrder, result: HookResult | None, now: float) -> CheckEvidence | None:
    if result is None:
        return None
    if result.has_ended:
        return CheckEvidence(
            order=order,
            passed=_PASSED.get(result.state),
            problem=result.reason[:_MAX_PROBLEM_LENGTH],
            data_age_s=result.data_age_s,
        )
    if result.state is HookState.RUNNING and now - order.ordered_at > result.timeout_s + 2 * START_WITHIN_S:
        return CheckEvidence(order=order, passed=None, problem="its agent did not report by the deadline")
    return None
