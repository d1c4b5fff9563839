# SPDX-License-Identifier: Apache-2.0
"""The switchover's state machine: close, run the operator's command, wait for health, and open.

One client run owns a switchover, and a resume or abort takes it from that run. Every step can be repeated, so
a client can retry a request whose response was lost. The caller writes the records by compare-and-swap.

Invariant: at most one cluster can take writes through gtm's gateways.

- The command starts and the target opens only after every other cluster that may be open has confirmed this
  change on all its gateways, or the operator has fenced it.
- After the command has started, the previous cluster reopens only if the operator has fenced the target.
"""

from collections.abc import Collection

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.errors import GuardRefused
from gtm.model.single_active import ActiveRecord, Reopening, Switchover, SwitchoverStage
from gtm.recovery.switchover.messages import (
    ClientEvent,
    SwitchoverProgress,
    SwitchoverRequest,
    SwitchoverStep,
)
from gtm.recovery.switchover.observation import Group

_DEFAULT_GRACE_S = 5.0
"""Only for HTTP. A pooled TCP connection never ends by itself, so it would always use up the grace period."""
_LEASE_S = 60.0
_UNCONFIRMED = "unconfirmed"
"""A lineage ID that no store has, so the record opens no cluster."""


def is_owned_by(record: ActiveRecord, run_id: str) -> bool:
    if record.switchover is not None:
        return record.switchover.run_id == run_id
    return record.change_id.startswith(f"{run_id}.")


def clusters_to_close(group: Group, target: str) -> list[str]:
    """Return the clusters that must confirm or be fenced before `target` opens."""
    if knows_active_cluster(group):
        names = {name for name in group.clusters if _reports_open(group, name)}
    else:
        names = set(group.clusters)
    return sorted((names | {group.record.cluster}) - {target, ""})


def _reports_open(group: Group, cluster: str) -> bool:
    """A silent cluster's last report predates the `--fenced` with which an operator left it."""
    state = group.cluster(cluster)
    return not state.cannot_confirm and any(gate.is_open for gate in state.gates)


def knows_active_cluster(group: Group) -> bool:
    """Return whether the record proves that no cluster but its own was open.

    A site that returns with its old quorum does not know of a takeover. Its agent stays closed meanwhile.
    """
    record, switchover = group.record, group.record.switchover
    is_in_doubt = switchover.closes_all if switchover else group.cluster(record.cluster).is_kept_closed
    return bool(record.cluster) and group.is_current and not is_in_doubt


def clusters_to_fence(group: Group, target: str) -> list[str]:
    """Return the clusters whose confirmation is still needed, but cannot arrive."""
    names, switchover = clusters_to_close(group, target), group.record.switchover
    if switchover is not None and group.is_current:
        is_closing = switchover.stage is SwitchoverStage.CLOSING
        names = _unconfirmed(group, target, switchover.fenced) if is_closing else []
    return [name for name in names if group.cluster(name).cannot_close]


def possible_takeovers(group: Group, switchover: Switchover) -> list[str]:
    """Return the silent clusters whose site may have taken over since this store last saw the switchover."""
    lease_ends_at = (
        switchover.reopening.lease_ends_at if switchover.reopening else switchover.updated_at + _LEASE_S
    )
    now = group.now + group.calendar.missed_s(lease_ends_at - _LEASE_S)  # Plan time stops without etcd.
    if now <= lease_ends_at or not knows_active_cluster(group):
        return []
    others = group.clusters.keys() - {group.record.cluster, *switchover.fenced}
    return sorted(name for name in others if group.cluster(name).cannot_confirm)


def may_have_run_command(group: Group, switchover: Switchover) -> bool:
    """An old record may lack the switchover's later stages."""
    return switchover.command_started or (switchover.needs_command and not group.is_current)


def begin(group: Group, request: SwitchoverRequest, owner: str, nonce: str) -> ActiveRecord:
    """Return the record after a start, resume or abort that `gtm.recovery.switchover.preview` accepts."""
    record, change_id = replace(group.record, is_inherited=UNSET), f"{request.run_id}.{nonce}"
    if request.action == "abort":
        if knows_active_cluster(group):
            return _unmoved(group, change_id)
        return ActiveRecord(cluster="", change_id=change_id, lineage_id=group.lineage_id)
    if request.to and request.to == record.cluster and not request.has_command:
        # An old record stays old until the other clusters have confirmed this new change.
        if group.is_current and not knows_active_cluster(group):
            record = replace(record, lineage_id=_UNCONFIRMED)
        return replace(record, change_id=change_id + _confirmation_suffix(group), kubernetes_uid=UNSET)
    switchover = record.switchover or Switchover(
        id=nonce,
        target=request.to,
        stage=SwitchoverStage.CLOSING,
        grace_s=_DEFAULT_GRACE_S if group.is_http_only else 0.0,
    )
    continues = record.switchover is not None and group.is_current
    stage = SwitchoverStage.CLOSING
    if continues and switchover.stage is not SwitchoverStage.CLOSING:
        stage = SwitchoverStage.CLOSED
    switchover = replace(
        switchover,
        stage=stage,
        owner=owner,
        reason=request.reason or switchover.reason,
        run_id=request.run_id,
        updated_at=group.now,
        grace_s=switchover.grace_s if request.grace_s is None else request.grace_s,
        fenced=tuple(sorted({*request.fenced, *(switchover.fenced if continues else ())})),
        closes_all=not knows_active_cluster(group),
        needs_command=request.has_command,
        command_started=may_have_run_command(group, switchover),
        reopening=UNSET,
    )
    # Before a resume, gtm has said that all clusters stay closed, so someone may have promoted the target.
    if request.action == "start" and not switchover.closes_all and record.cluster not in switchover.fenced:
        passes = not group.cluster(switchover.target).unhealthy
        reopening = Reopening(lease_ends_at=group.now + _LEASE_S, target_passed=passes)
        switchover = replace(switchover, reopening=reopening)
    change_id = record.change_id if continues else change_id
    return replace(record, change_id=change_id, lineage_id=group.lineage_id, switchover=switchover)


def advance(group: Group, step: SwitchoverStep, nonce: str) -> tuple[ActiveRecord, SwitchoverProgress]:
    """Return the next record, which may be unchanged. Raises GuardRefused unless the run owns the record."""
    record, switchover = group.record, group.record.switchover
    if record.change_id.startswith(_reopened_prefix(step.run_id)):
        raise GuardRefused(
            f"{group.services[0]}: gtm cancelled this switchover, and {record.cluster} stays active"
        )
    if not is_owned_by(record, step.run_id):
        raise GuardRefused(f"{group.services[0]}: another change has replaced this switchover")
    opened = ActiveRecord(
        cluster=switchover.target if switchover else record.cluster,
        change_id=f"{step.run_id}.{nonce}",
        lineage_id=group.lineage_id,
    )
    is_confirming = switchover is None and record.change_id.endswith(_confirmation_suffix(group))
    if not (group.is_current or is_confirming):
        raise GuardRefused(f"{group.services[0]}: a takeover or restore has interrupted this switchover")
    if switchover is None:
        if step.event == "stopped":
            return record, SwitchoverProgress(next="stop")
        if group.is_current:
            return record, _opening_progress(group)
        if pending := _unconfirmed(group, record.cluster, step.fenced):
            return record, _waiting_to_close(group, pending)
        return opened, SwitchoverProgress(next="advance")
    if step.event == "stopped" and _may_reopen(group, switchover):
        return reopen(group, nonce), SwitchoverProgress(next="stop")
    advanced, progress = _next_stage(group, switchover, step.event)
    if advanced is None:
        return opened, progress
    if advanced != switchover:
        advanced = replace(advanced, updated_at=group.now)
    return replace(record, switchover=_renew_lease(advanced, progress, group.now)), progress


def _renew_lease(switchover: Switchover, progress: SwitchoverProgress, now: float) -> Switchover:
    """The lease lasts while the client polls for confirmations. Later, the target may already get writes."""
    reopening = switchover.reopening
    if (
        reopening is UNSET
        or progress.next != "advance"
        or switchover.stage is SwitchoverStage.AWAITING_HEALTH
    ):
        return replace(switchover, reopening=UNSET)
    if reopening.lease_ends_at - now > _LEASE_S / 2:
        return switchover
    return replace(switchover, reopening=replace(reopening, lease_ends_at=now + _LEASE_S))


def _may_reopen(group: Group, switchover: Switchover) -> bool:
    reopening = switchover.reopening
    if reopening is UNSET or switchover.command_started or not group.is_current:
        return False
    if not (reopening.target_passed or group.cluster(switchover.target).unhealthy):
        return False  # Someone has promoted it without gtm.
    return not possible_takeovers(group, switchover)


def is_abandoned(group: Group) -> bool:
    """Return whether the switchover's client has died, and the previous cluster may reopen."""
    switchover = group.record.switchover
    if switchover is None or switchover.reopening is UNSET:
        return False
    return group.now > switchover.reopening.lease_ends_at and _may_reopen(group, switchover)


def reopen(group: Group, nonce: str) -> ActiveRecord:
    """Return the record that cancels the switchover. No run owns it, so no client takes it for a success."""
    record = group.record
    prefix = _reopened_prefix(record.switchover.run_id if record.switchover else "")
    return _unmoved(group, prefix + nonce)


def _unmoved(group: Group, change_id: str) -> ActiveRecord:
    """Return the record of the previous cluster, which stays closed if it was rebuilt."""
    return ActiveRecord(
        cluster=group.record.cluster,
        change_id=change_id,
        lineage_id=group.lineage_id,
        kubernetes_uid=group.record.kubernetes_uid,
    )


def _reopened_prefix(run_id: str) -> str:
    return f"reopened_{run_id}."


def _confirmation_suffix(group: Group) -> str:
    """Tie an operator's confirmation to this store's history, so that it cannot outlive the next takeover."""
    return f".confirms-{group.lineage_id}"


def dns_wait_s(group: Group, switchover: Switchover) -> float:
    """Return how long clients that pass no gateway may keep using the previous cluster."""
    previous = group.record.cluster
    is_left = previous not in (switchover.target, *switchover.fenced)
    return group.ttl_s if is_left and group.cluster(previous).has_direct_clients else 0.0


def _next_stage(
    group: Group, switchover: Switchover, event: ClientEvent
) -> tuple[Switchover | None, SwitchoverProgress]:
    """Pass as many stages as the evidence allows. None means that the target opens."""
    if event == "stopped":
        return replace(switchover, run_id=""), SwitchoverProgress(next="stop")
    if switchover.stage is SwitchoverStage.CLOSING:
        if pending := _unconfirmed(group, switchover.target, switchover.fenced):
            return switchover, _waiting_to_close(group, pending)
        if (ttl_s := dns_wait_s(group, switchover)) and event != "dns-expired":
            return switchover, SwitchoverProgress(next="wait-for-dns", ttl_s=ttl_s)
        switchover = replace(switchover, stage=SwitchoverStage.CLOSED)
    if switchover.stage is SwitchoverStage.CLOSED and switchover.needs_command:
        if obstacle := _target_obstacle(group, switchover.target):
            return switchover, _waiting(obstacle)
        started = replace(switchover, stage=SwitchoverStage.COMMAND_STARTED, command_started=True)
        return started, SwitchoverProgress(next="run-command")
    if switchover.stage in (SwitchoverStage.COMMAND_STARTED, SwitchoverStage.COMMAND_FAILED):
        if event == "command-failed" or switchover.stage is SwitchoverStage.COMMAND_FAILED:
            return replace(switchover, stage=SwitchoverStage.COMMAND_FAILED), SwitchoverProgress(next="stop")
        if event != "command-succeeded":
            return switchover, SwitchoverProgress(next="run-command")
    if obstacle := _target_obstacle(group, switchover.target) or group.cluster(switchover.target).unhealthy:
        waiting = replace(switchover, stage=SwitchoverStage.AWAITING_HEALTH, needs_command=False)
        return waiting, _waiting(obstacle)
    return None, SwitchoverProgress(next="advance")


def _target_obstacle(group: Group, target: str) -> str:
    """The target's own confirmation shows that it was alive after the switchover began."""
    state = group.cluster(target)
    if obstacle := state.cannot_open or state.cannot_confirm:
        return obstacle
    change_id = group.record.change_id
    if target == group.record.cluster and not state.has_confirmed(change_id, is_open=False):
        return f"{target} has not confirmed that it is closed"
    if any(gate.change_id != change_id for gate in state.gates):
        return f"the agent of {target} has not acknowledged the switchover"
    return ""


def _unconfirmed(group: Group, target: str, fenced: Collection[str]) -> list[str]:
    return [
        name
        for name in clusters_to_close(group, target)
        if name not in fenced and not group.cluster(name).has_confirmed(group.record.change_id, is_open=False)
    ]


def _waiting_to_close(group: Group, clusters: Collection[str]) -> SwitchoverProgress:
    reasons = (f"{name} has not confirmed that it is closed{_detail(group, name)}" for name in clusters)
    return _waiting("; ".join(reasons))


def _opening_progress(group: Group) -> SwitchoverProgress:
    name, state = group.record.cluster, group.cluster(group.record.cluster)
    if not name or state.has_confirmed(group.record.change_id, is_open=True):
        return SwitchoverProgress(next="stop")
    return _waiting(f"{name} has not confirmed that it is open{_detail(group, name)}")


def _detail(group: Group, cluster: str) -> str:
    state = group.cluster(cluster)
    gateways = ", ".join(sorted({name for gate in state.gates for name in gate.unconfirmed}))
    reason = next((gate.reason for gate in state.gates if gate.reason), "")
    detail = state.cannot_close or reason or (f"gateways: {gateways}" if gateways else "")
    return f" ({detail})" if detail else ""


def _waiting(reason: str) -> SwitchoverProgress:
    return SwitchoverProgress(next="advance", message=reason)
