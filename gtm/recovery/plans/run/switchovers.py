# SPDX-License-Identifier: Apache-2.0
"""The `close` and `open` steps. The run drives the switchover's machine, with hooks as the command."""

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.errors import GuardRefused
from gtm.model.ids import ServiceKey
from gtm.model.recovery_run import RecoveryRun, RecoveryStep
from gtm.model.single_active import ActiveRecord
from gtm.model.world import World
from gtm.recovery.plans.run.transition import (
    Evidence,
    StepFailed,
    Transition,
    has_dns_expired,
    succeed,
    wait,
    wait_for_dns,
    with_step,
)
from gtm.recovery.switchover import machine
from gtm.recovery.switchover.messages import (
    ClientEvent,
    SwitchoverProgress,
    SwitchoverRequest,
    SwitchoverStep,
)
from gtm.recovery.switchover.observation import Group, observe_groups
from gtm.recovery.switchover.preview import preview


def find_group(world: World, service: str) -> Group | None:
    return next(observe_groups(world, ServiceKey.parse(service)), None)


def group_of(world: World, step: RecoveryStep) -> Group:
    """Raises StepFailed."""
    group = find_group(world, step.services[0])
    if group is None or group.mode != "manual":
        raise StepFailed(f"{step.services[0]} is not a service with routing.singleActive: manual")
    return group


def groups_of(world: World, run: RecoveryRun) -> list[Group]:
    found = (find_group(world, step.services[0]) for step in run.steps if step.action == "open")
    return [group for group in found if group]


def is_held_by(group: Group, run: RecoveryRun) -> bool:
    """Return whether the run has closed the group. That also holds while the run is stopped."""
    return group.record.switchover is not None and group.record.switchover.recovery_plan == run.plan


def held_groups(world: World, run: RecoveryRun) -> list[Group]:
    """A resume closes a second group if an earlier group's database has become a standby."""
    return [group for group in groups_of(world, run) if is_held_by(group, run)]


def held_group(world: World, run: RecoveryRun) -> Group | None:
    """Return the closed group that the run works on first."""
    return next(iter(held_groups(world, run)), None)


def names_target(group: Group, run: RecoveryRun) -> bool:
    return group.record.switchover is None and group.record.cluster == run.target


def is_at_target(group: Group, run: RecoveryRun) -> bool:
    """Return whether the group needs no promotion, as far as the run knows.

    An outdated record may lack a move away from the target. That move would have closed the target.
    """
    gates = group.cluster(run.target).gates
    has_stayed_open = bool(gates) and all(gate.is_open for gate in gates)
    is_trusted = machine.knows_active_cluster(group) or has_stayed_open
    return names_target(group, run) and is_trusted and not read_only_in(group, run)


def read_only_in(group: Group, run: RecoveryRun) -> set[str]:
    return set(run.read_only or ()).intersection(group.services)


def with_read_only(run: RecoveryRun, services: set[str]) -> RecoveryRun:
    return replace(run, read_only=tuple(sorted(services)) or UNSET)


def is_serving(group: Group) -> bool:
    state = group.cluster(group.record.cluster)
    is_open = machine.knows_active_cluster(group) and state.has_confirmed(
        group.record.change_id, is_open=True
    )
    return is_open and state.is_usable and not state.unhealthy


def records(group: Group, record: ActiveRecord) -> dict[str, ActiveRecord]:
    return {} if record == group.record else dict.fromkeys(group.services, record)


def obstacles(group: Group, run: RecoveryRun) -> list[str]:
    """Return why the group cannot move to the run's target, or be confirmed there."""
    if group.record.cluster not in ("", run.source, run.target):
        return [f"{group.services[0]} is active in {group.record.cluster}, which the plan does not name"]
    try:
        return list(preview(group, _request(group, run, has_command=not is_at_target(group, run))).refused)
    except GuardRefused as error:
        return [str(error)]


def _request(group: Group, run: RecoveryRun, *, has_command: bool) -> SwitchoverRequest:
    is_held = is_held_by(group, run)
    return SwitchoverRequest(
        run_id=run.id,
        action="resume" if is_held else "start",
        to="" if is_held else run.target,
        has_command=has_command,
        fenced=run.fenced,
        reason=run.reason,
        force=run.is_forced or run.is_fenced,
    )


def _begin(run: RecoveryRun, group: Group, evidence: Evidence, *, has_command: bool) -> Transition:
    if reasons := obstacles(group, run):
        return Transition(wait(run, evidence.now, reasons[0]))
    record = machine.begin(group, _request(group, run, has_command=has_command), run.owner, evidence.nonce)
    if record.switchover:
        record = replace(record, switchover=replace(record.switchover, recovery_plan=run.plan))
        if run.outage_started_at is None:
            run = replace(run, outage_started_at=evidence.now)
    step = replace(run.steps[run.position], applied_at=evidence.now, message="")
    return Transition(with_step(run, step), records(group, record))


def _advance(
    run: RecoveryRun, group: Group, event: ClientEvent, nonce: str
) -> tuple[dict[str, ActiveRecord], SwitchoverProgress]:
    step = SwitchoverStep(run_id=run.id, event=event, fenced=run.fenced)
    try:
        record, progress = machine.advance(group, step, nonce)
    except GuardRefused as error:
        raise StepFailed(str(error)) from error
    return records(group, record), progress


def close_source(run: RecoveryRun, step: RecoveryStep, evidence: Evidence) -> Transition:
    group = group_of(evidence.world, step)
    if is_at_target(group, run):
        raise StepFailed(f"another change has made {run.target} active")
    if step.applied_at is None:
        return _begin(run, group, evidence, has_command=True)
    event: ClientEvent = "dns-expired" if has_dns_expired(step, evidence.now) else ""
    active, progress = _advance(run, group, event, evidence.nonce)
    if progress.next == "run-command":
        return Transition(succeed(run, evidence.now), active)
    if progress.next == "wait-for-dns" and not active:
        return wait_for_dns(run, evidence, progress.ttl_s)
    return Transition(wait(run, evidence.now, progress.message), active)


def open_target(run: RecoveryRun, step: RecoveryStep, evidence: Evidence) -> Transition:
    """Open the target after its promotion, or confirm it if the record already names it."""
    group = group_of(evidence.world, step)
    if step.applied_at is None:
        if names_target(group, run):
            return _begin(run, group, evidence, has_command=False)
        run = with_step(run, replace(step, applied_at=evidence.now))
    elif names_target(group, run) and not group.is_current and not _has_acknowledged(group, run.target):
        # The report that the target has stayed open may be as old as the record.
        return Transition(wait(run, evidence.now, f"{run.target} has not confirmed that it has stayed open"))
    active, progress = _advance(run, group, "command-succeeded", evidence.nonce)
    if any(record.switchover is None for record in active.values()):
        run = with_read_only(run, set(run.read_only or ()).difference(group.services))
    reason = progress.message or group.cluster(run.target).unhealthy
    if progress.next == "stop" and not reason:
        return Transition(succeed(run, evidence.now), active)
    return Transition(wait(run, evidence.now, reason), active)


def _has_acknowledged(group: Group, cluster: str) -> bool:
    return all(gate.change_id == group.record.change_id for gate in group.cluster(cluster).gates)


def require_closed(run: RecoveryRun, step: RecoveryStep, world: World) -> None:
    """Raise StepFailed unless the run still keeps the step's service closed."""
    group = group_of(world, step)
    if not (is_held_by(group, run) and machine.is_owned_by(group.record, run.id) and group.is_current):
        raise StepFailed(f"another change has replaced the switchover of {step.services[0]}")


def release(run: RecoveryRun, evidence: Evidence) -> dict[str, ActiveRecord]:
    """Report that the run has stopped. The source reopens if the switchover's rules allow that."""
    group = held_group(evidence.world, run)
    if group is None or not (group.is_current and machine.is_owned_by(group.record, run.id)):
        return {}
    if (
        group.record.cluster in run.fenced
        and (switchover := group.record.switchover)
        and switchover.reopening
    ):
        return records(
            group, replace(group.record, switchover=replace(switchover, reopening=UNSET, run_id=""))
        )
    return _advance(run, group, "stopped", evidence.nonce)[0]


def unconfirmed_opening(world: World, run: RecoveryRun) -> str:
    """Return why a cluster that the run's abort has reopened is not known to be open, or ""."""
    for group in groups_of(world, run):
        is_own = group.is_current and machine.is_owned_by(group.record, run.id)
        if is_own and (reason := _advance(run, group, "", "")[1].message):
            return reason
    return ""
