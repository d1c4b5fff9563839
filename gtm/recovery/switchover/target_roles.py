# SPDX-License-Identifier: Apache-2.0
"""Decides which `check` hooks a switchover without a command runs, and what their results mean."""

from collections.abc import Iterable

from gtm.model.hook import DatabaseRole, HookOrder, HookResult, HookRole
from gtm.recovery.switchover.advice import advise_switchover
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.observation import Group


def role_checks(group: Group, request: SwitchoverRequest, order_id: str = "") -> list[HookOrder]:
    """Return an order for each of the group's databases. Nothing else would promote the target."""
    plan, unfinished = group.plan, group.record.switchover
    if plan is None or request.action == "abort" or request.has_command or request.force:
        return []
    target = unfinished.target if unfinished else request.to
    source = group.record.cluster
    if source in ("", target):
        source = plan.spec.other_cluster(target)
    return [
        HookOrder(
            id=f"switchover-{order_id}-{index}",
            cluster=target,
            namespace=plan.plan_key.namespace,
            name=step.check,
            role=HookRole.CHECK,
            plan=plan.metadata.name,
            from_cluster=source,
            to_cluster=target,
            fenced=source in (*request.fenced, *(unfinished.fenced if unfinished else ())),
            service=service,
        )
        for index, step in enumerate(plan.spec.switchovers)
        if (service := str(plan.service_key(step.service))) in group.services
    ]


def unverified(order: HookOrder, cause: str) -> str:
    return f"gtm could not verify that {order.service} is the primary in {order.cluster}: {cause}."


def evaluate_roles(
    group: Group, request: SwitchoverRequest, results: Iterable[tuple[HookOrder, HookResult]]
) -> tuple[list[str], list[str]]:
    """Return the failed checks and the warnings. Only the role counts, because a primary fails the check."""
    standbys, warnings = [], []
    for order, result in results:
        if result.database_role is DatabaseRole.STANDBY:
            standbys.append(order)
        elif result.database_role is None:
            cause = f"{order.name} reported no role" + (f" ({result.reason})" if result.reason else "")
            warnings.append(unverified(order, cause))
    refused = [
        f"{order.service} is still a standby in {order.cluster} (hook {order.name}), so writes would fail"
        for order in standbys
    ]
    return [*refused, _advise(group, request, standbys[0].cluster)] if standbys else [], warnings


def _advise(group: Group, request: SwitchoverRequest, target: str) -> str:
    by_hand = "yourself and repeat this command, or use --force to open it read-only"
    if group.record.switchover:
        return f"Promote it {by_hand}"
    if not group.record.cluster:
        return f"Name the primary's cluster with --to. Or promote {target} {by_hand}"
    plan, fenced = group.plan, request.fenced
    if plan and target == group.record.cluster:
        # An active database that is a standby has no primary to move from.
        fenced = (*fenced, plan.spec.other_cluster(target))
    return f"To promote it, {advise_switchover(group, target, fenced)}. Or promote it {by_hand}"
