# SPDX-License-Identifier: Apache-2.0
"""Computes a plan's next readiness record: takes in finished checks, and adds those that are due.

When a database starts to report the wrong role, the other site is checked at once. Two databases that have
swapped roles therefore do not count as two primaries.

A check starts at most once in 5 s, and not while the previous one is running.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.document import RecoveryPlan
from gtm.model.document.recovery_plan import SwitchoverStepPart
from gtm.model.hook import START_WITHIN_S, HookOrder, HookResult, HookRole, HookState
from gtm.model.readiness import ActiveSiteChecks, CheckEvidence, CheckOrder, Readiness, ReadinessRecord
from gtm.model.world import World
from gtm.recovery.plans.readiness.evaluate import hook_problem, is_agent_live
from gtm.recovery.plans.readiness.evidence import (
    Observer,
    age_s,
    basis_of,
    max_age_s,
    wall_clocks,
)
from gtm.recovery.plans.readiness.roles import Roles, can_check_active_site
from gtm.recovery.plans.readiness.standbys import active_cluster, unfinished_run

_RECHECK_S = 30.0
"""How soon a check that showed a problem runs again."""
_MIN_REFRESH_INTERVAL_S = 5.0
"""However often operators ask, a check starts at most once in this time."""
_MAX_PROBLEM_LENGTH = 300
_PASSED = {HookState.SUCCEEDED: True, HookState.FAILED: False}


class _Checks(NamedTuple):
    pending: dict[str, CheckOrder]
    evidence: dict[str, CheckEvidence]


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
    standby, active = _collect(record, results, basis, world.clock), record.active_checks
    primary = _collect(active, results, basis, world.clock)
    hooks = {
        step.check
        for step in plan.spec.switchovers
        if step.check in active.hooks
        or ((result := standby.evidence.get(step.service)) is not None and result.role)
    }
    for index, (step, cluster, is_active) in enumerate(_possible_checks(world, plan, hooks)):
        checks = primary if is_active else standby
        last = checks.evidence.get(step.service)
        roles = Roles(primary.evidence.get(step.service), standby.evidence.get(step.service))
        if step.service not in checks.pending and (
            last is None or _is_due(world, plan, last, roles, observer)
        ):
            checks.pending[step.service] = CheckOrder(
                id=f"ready-{unique_id}-{index}",
                cluster=cluster,
                basis=basis,
                ordered_at=world.clock,
                wall_clocks=wall_clocks(world, cluster, observer),
            )
    run = world.recovery_runs.get(plan.plan_key)
    if run and sum(result.shows_standby for result in standby.evidence.values()) == len(
        plan.spec.switchovers
    ):
        record = replace(record, protected_after_run=run.id)
    since = world.clock if record.unready_since is None else min(record.unready_since, world.clock)
    active = ActiveSiteChecks(hooks=tuple(sorted(hooks)), pending=primary.pending, evidence=primary.evidence)
    record = replace(
        record,
        pending=standby.pending,
        evidence=standby.evidence,
        active_site=active if hooks else UNSET,
        unready_since=None if state in (Readiness.READY, Readiness.RUNNING) else since,
    )
    outdated = tuple(order_id for order_id in record.outdated or () if order_id in record.order_ids)
    return replace(record, outdated=outdated or UNSET)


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
            from_cluster=order.cluster if is_active else plan.spec.other_cluster(order.cluster),
            to_cluster=plan.spec.other_cluster(order.cluster) if is_active else order.cluster,
            service=str(plan.service_key(step.service)),
        )
        for pending, is_active in ((record.pending, False), (record.active_checks.pending, True))
        for step in plan.spec.switchovers
        if (order := pending.get(step.service))
    ]


def refreshed(record: ReadinessRecord) -> ReadinessRecord:
    """Ask for new checks. A running check is also outdated, because it may have begun before a repair."""
    return replace(record, outdated=tuple(record.order_ids) or UNSET)


def awaited_checks(world: World, plan: RecoveryPlan, record: ReadinessRecord) -> tuple[str, ...]:
    """Name the checks that can run now, and have no result since the last change or refresh."""
    basis, awaited = basis_of(world, plan), []
    for step, cluster, is_active in _possible_checks(world, plan, record.active_checks.hooks):
        last = (record.active_checks if is_active else record).evidence.get(step.service)
        if last is None or last.order.basis != basis or last.order.id in (record.outdated or ()):
            awaited.append(f"{step.check} in {cluster}")
    return tuple(dict.fromkeys(awaited))


def _collect(
    checks: ReadinessRecord | ActiveSiteChecks, results: Mapping[str, HookResult], basis: str, now: float
) -> _Checks:
    """Take in the finished checks of one site, and drop all that were ordered for another basis."""
    evidence = {name: result for name, result in checks.evidence.items() if result.order.basis == basis}
    pending = {}
    for name, order in checks.pending.items():
        if order.basis != basis:
            continue
        if outcome := _outcome(order, results.get(order.id), evidence.get(name), now):
            evidence[name] = outcome
        else:
            pending[name] = order
    return _Checks(pending, evidence)


def _possible_checks(
    world: World, plan: RecoveryPlan, role_hooks: Collection[str]
) -> Iterator[tuple[SwitchoverStepPart, str, bool]]:
    """Yield each step, a cluster that can check it, and whether that cluster is active.

    Nothing is checked while the databases may be changing roles.
    """
    active, steps = active_cluster(world, plan), plan.spec.switchovers
    if not active or unfinished_run(world, plan.plan_key):
        return
    if any(world.active[plan.service_key(step.service)].switchover for step in steps):
        return
    for cluster in (plan.spec.other_cluster(active), active):
        for step in steps if is_agent_live(world, cluster) else ():
            if cluster == active and not (step.check in role_hooks and can_check_active_site(world, active)):
                continue
            if not hook_problem(world, plan, cluster, step.check, HookRole.CHECK):
                yield step, cluster, cluster == active


def _is_due(world: World, plan: RecoveryPlan, last: CheckEvidence, roles: Roles, observer: Observer) -> bool:
    """`roles` has `last`, and the last check of the same database at the other site."""
    age, record = age_s(world, last.order, observer), world.readiness[plan.plan_key]
    if last.order.id in (record.outdated or ()) and age >= _MIN_REFRESH_INTERVAL_S:
        return True
    interval_s, objective_s = plan.spec.check_interval, plan.spec.objectives.data_loss
    if last is roles.at_active:
        # A hook that prints no role here fails for ever, and repeating it sooner would show nothing.
        other, has_problem = roles.at_standby, bool(last.role) and not last.passed
    else:
        is_old = last.data_age_s is None or (objective_s is not None and last.data_age_s > objective_s)
        other, has_problem = roles.at_active, is_old or not last.passed
    if roles.has_wrong_role and other and not last.follows_role_of(other):
        return True  # Only both roles tell two primaries from a swap.
    if has_problem or roles.has_wrong_role:
        interval_s = min(interval_s, _RECHECK_S)
    # After an outage, the evidence would otherwise expire before plan time makes the next check due.
    expires_soon = age > (plan.spec.check_interval + max_age_s(plan)) / 2
    return expires_soon or world.clock - last.order.ordered_at >= interval_s


def _outcome(
    order: CheckOrder, result: HookResult | None, previous: CheckEvidence | None, now: float
) -> CheckEvidence | None:
    if result is None:
        return None
    if result.has_ended:
        role = result.database_role or UNSET
        since = previous.role_since if previous and previous.role == role else order.ordered_at
        return CheckEvidence(
            order=order,
            passed=False if result.write_problem else _PASSED.get(result.state),
            problem=(result.write_problem or result.reason)[:_MAX_PROBLEM_LENGTH],
            data_age_s=result.data_age_s,
            role=role,
            role_since=since if role else UNSET,
            has_reasons=True if result.printed_reasons else UNSET,
        )
    if result.state is HookState.RUNNING and now - order.ordered_at > result.timeout_s + 2 * START_WITHIN_S:
        return CheckEvidence(order=order, passed=None, problem="its agent did not report by the deadline")
    return None
