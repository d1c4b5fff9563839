# SPDX-License-Identifier: Apache-2.0
"""Checks a request to start, resume or abort a switchover, and describes its steps."""

from collections.abc import Iterator

from gtm.model.errors import GuardRefused
from gtm.model.single_active import ActiveRecord, Switchover, SwitchoverStage
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.advice import abort_needs_fencing, advise_unfinished
from gtm.recovery.switchover.messages import SwitchoverPlan, SwitchoverRequest
from gtm.recovery.switchover.observation import Group
from gtm.recovery.switchover.target_roles import role_checks


def preview(group: Group, request: SwitchoverRequest) -> SwitchoverPlan:
    """Return the plan with its failed checks. Raises GuardRefused if the record rules out the action."""
    name, unfinished = group.services[0], group.record.switchover
    if request.action == "start" and unfinished is not None:
        raise GuardRefused(
            f"{name}: the switchover to {unfinished.target} by {unfinished.owner} is unfinished "
            f"(stage {unfinished.stage}). {advise_unfinished(group, unfinished)}"
        )
    if request.action != "start" and unfinished is None:
        raise GuardRefused(f"{name} has no unfinished switchover to {request.action}; see `gtm status`")
    if request.revision not in (None, group.revision):
        raise GuardRefused(f"{name} has changed since the plan was shown; see `gtm status`")
    record = machine.begin(group, request, "", "")
    target = record.switchover.target if record.switchover else record.cluster
    return SwitchoverPlan(
        services=group.services,
        previous=group.record.cluster,
        target=target,
        revision=group.revision,
        steps=tuple(_steps(group, request, record)),
        warnings=tuple(_warnings(group, request, target)),
        refused=tuple(_failed_checks(group, request, target)),
    )


def _failed_checks(group: Group, request: SwitchoverRequest, target: str) -> Iterator[str]:
    unfinished, state = group.record.switchover, group.cluster(target)
    if target in request.fenced:
        yield f"{target} cannot be both opened and fenced"
    if unfinished is not None and request.action == "abort":
        yield from _failed_abort_checks(group, request, unfinished)
        return
    if obstacle := state.cannot_open or state.cannot_confirm:
        yield f"{target} cannot open: {obstacle}"
    elif state.unhealthy and unfinished is None and target != group.record.cluster and not request.force:
        if not state.is_reachable:
            yield f"{state.unhealthy}, and none responds. Repair it, or use --force to start anyway"
        elif not request.has_command and _is_serving(group):
            yield f"{state.unhealthy}. Promote it with --run, or use --force to close and wait for it"
    active = group.record.cluster
    is_planned = unfinished is None and active not in request.fenced and not request.force
    is_working = _is_serving(group) and not group.cluster(active).sidecar_lockout
    if is_planned and is_working and state.sidecar_lockout:
        yield f"{state.sidecar_lockout}. `gtm status` names the fix; or use --force to move anyway"
    for name in machine.clusters_to_fence(group, target):
        if name not in request.fenced:
            reason = group.cluster(name).cannot_close
            if not group.cluster(name).cannot_confirm:
                reason += " (retry after it has reconnected, or after you have deleted its pod)"
            yield f"{name} cannot confirm that it is closed, because {reason}. {_ask_to_fence(name)}"
    lacks_command = unfinished is not None and unfinished.needs_command and not request.has_command
    if unfinished is not None and lacks_command and not machine.may_have_run_command(group, unfinished):
        yield "the command has not run yet, and gtm does not store it. Pass --run, or `--run true` to skip it"


def _failed_abort_checks(group: Group, request: SwitchoverRequest, unfinished: Switchover) -> Iterator[str]:
    reasons = {
        name: f"gtm cannot tell whether {name} has taken over, because {group.cluster(name).cannot_confirm}"
        for name in machine.possible_takeovers(group, unfinished)
    }
    if abort_needs_fencing(group, unfinished):
        reasons[unfinished.target] = f"the command may have promoted {unfinished.target}"
    for name, reason in reasons.items():
        if name not in request.fenced:
            yield f"{reason}. {_ask_to_fence(name)}"


def _is_serving(group: Group) -> bool:
    active = group.cluster(group.record.cluster)
    return active.is_usable and not active.unhealthy


def _ask_to_fence(cluster: str) -> str:
    return f"Make sure that its database takes no writes, also after a reboot, then add --fenced {cluster}"


def _steps(group: Group, request: SwitchoverRequest, record: ActiveRecord) -> Iterator[str]:
    switchover = record.switchover
    if request.action == "abort":
        yield f"Open {record.cluster} again." if record.cluster else "Leave all clusters closed."
        return
    for order in role_checks(group, request):
        yield f"Run the hook {order.name} in {order.cluster}, and stop if {order.service} is a standby there."
    if switchover is None:
        others = sorted(set(machine.clusters_to_close(group, record.cluster)) - set(request.fenced))
        if others and not machine.knows_active_cluster(group):
            yield f"Wait until these clusters confirm that they are closed: {', '.join(others)}."
        yield f"Confirm {record.cluster} as the active cluster, without closing it."
        return
    if switchover.stage is SwitchoverStage.CLOSING:
        for name in sorted({*machine.clusters_to_close(group, switchover.target), record.cluster} - {""}):
            if name in switchover.fenced:
                yield f"Close {name} without waiting for it, because you stated that it is fenced."
            elif group.cluster(name).gates:
                grace = f", give requests in flight {switchover.grace_s:g} s," if switchover.grace_s else ""
                yield f"Close {name}{grace} and wait until its gateways have no request or connection."
        if ttl_s := machine.dns_wait_s(group, switchover):
            yield f"Wait {ttl_s:g} s until cached DNS answers for {record.cluster} expire."
    if switchover.needs_command:
        yield "Run the command on this machine."
    yield f"Wait until {switchover.target} passes its health check, and open it."


def _passes_before_promotion(group: Group, target: str) -> bool:
    """On a resume, a healthy target may be the result of the promotion, unless both clusters pass."""
    previous, unfinished = group.record.cluster, group.record.switchover
    if not previous or target in ("", previous):
        return False
    return unfinished is None or not group.cluster(previous).unhealthy


def _warnings(group: Group, request: SwitchoverRequest, target: str) -> Iterator[str]:
    if direct := [name for name, state in group.clusters.items() if state.has_direct_clients]:
        yield (
            f"One writer is not guaranteed, because clients reach {', '.join(direct)} without a gtm gateway. "
            "DNS closes no connection, clients may ignore the TTL, and both sites get clients until it "
            "expires. The database itself must reject writes at a passive site."
        )
    unfinished = group.record.switchover
    if unfinished is not None and machine.may_have_run_command(group, unfinished):
        if unfinished.stage is SwitchoverStage.COMMAND_STARTED and unfinished.run_id:
            yield f"The command of {unfinished.owner} may still be running."
        if request.action == "abort":
            yield "gtm does not undo the command's work."
        elif unfinished.needs_command and not request.has_command:
            yield f"The command is not known to have succeeded, and is not repeated. {target} must be ready."
    if request.action == "abort" and target:
        for name, state in group.clusters.items():
            if state.cannot_confirm and name not in (target, *request.fenced):
                yield f"gtm cannot tell whether {name} has taken over, because {state.cannot_confirm}."
    yield from _target_warnings(group, request, target)


def _target_warnings(group: Group, request: SwitchoverRequest, target: str) -> Iterator[str]:
    if target and group.cluster(target).unhealthy:
        yield f"At present, {group.cluster(target).unhealthy}."
    elif _passes_before_promotion(group, target) and not role_checks(group, request):
        yield (
            f"{target} already passes the service's health check, so gtm cannot tell whether the promotion "
            "worked. Make sure that its database takes writes, or use a check that only the primary passes."
        )
    if group.mode == "leader":
        yield (
            "With singleActive: leader, gateways follow the database, so its own switchover is enough. "
            "This command fences no cluster once it has finished."
        )
    if group.cluster(target).is_drained:
        yield f"{target} is drained, but gets all traffic of these services while it is active."
