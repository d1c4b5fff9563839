# SPDX-License-Identifier: Apache-2.0
"""Incidents of single-active services. A group has at most one for its active cluster."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from gtm.incidents.advice import scope_flags
from gtm.incidents.wording import abbreviate_names
from gtm.model.incident import Activity, Incident, IncidentSeverity
from gtm.model.override import Action
from gtm.model.plan import RoutingPlan
from gtm.model.recovery_run import RecoveryRun
from gtm.model.single_active import Switchover, SwitchoverStage
from gtm.model.world import World
from gtm.recovery.plans.held_groups import advise_held, describe_run, run_of
from gtm.recovery.switchover.advice import (
    STAGE_DESCRIPTIONS,
    advise_switchover,
    advise_unfinished,
    best_target,
)
from gtm.recovery.switchover.machine import dns_wait_s
from gtm.recovery.switchover.observation import Group, observe_groups

_OVERDUE_S = 15.0
"""A stage that takes this long is an incident, because the operator's process may have died."""
_ALL_CLOSED = "All clusters are closed, so requests fail."


def single_active_incidents(
    world: World, plan: RoutingPlan, *, is_etcd_connected: bool
) -> Iterator[Incident]:
    for group in observe_groups(world):
        if group.is_only_observed or group.services[0] not in plan.services:
            continue
        if incident := _active_cluster_incident(world, plan, group):
            if not is_etcd_connected:
                action = "a recovery" if group.plan else "a switchover"
                incident = replace(incident, next_step=f"Restore etcd first, because {action} needs it.")
            yield incident
        elif group.record.switchover is None:
            yield from _standby_incidents(group)


def switchover_activity(world: World) -> Iterator[Activity]:
    for group in observe_groups(world):
        # A recovery plan's run is listed as an activity of its own.
        if (
            (switchover := group.record.switchover)
            and not group.recovery_plan
            and not _is_stalled(group, switchover)
        ):
            yield Activity(
                kind="switchover",
                started_s=switchover.updated_at,
                summary=f"{switchover.owner} is switching {_names(group)} over to {switchover.target}: "
                f"{STAGE_DESCRIPTIONS[switchover.stage]}",
                services=group.services,
                clusters=_sorted_clusters([group.record.cluster, switchover.target]),
            )


def _active_cluster_incident(world: World, plan: RoutingPlan, group: Group) -> Incident | None:
    record, state = group.record, group.cluster(group.record.cluster)
    if record.switchover:
        if not _is_stalled(group, record.switchover):
            return None
        incident, run = _unfinished(group, record.switchover), run_of(world, group)
        return _held_by_run(world, group, run, incident) if run else incident
    if group.mode == "leader":
        return None  # gtm.incidents.leader reports these.
    passing = [name for name, cluster in group.clusters.items() if cluster.is_known_to_pass]
    follows_checks = group.mode == "healthCheck"
    if follows_checks and len(passing) > 1:
        return _several_pass(group, passing)
    if not group.is_current:
        return _unconfirmed(world, group)
    if group.is_rebuilt and not any(gate.is_open for gate in state.gates):
        return _rebuilt(world, group)
    if follows_checks and not passing and (state.unhealthy or not state.is_reachable):
        return _none_passes(group)
    if not record.cluster:
        return _missing(world, group)
    problem = state.cannot_open or state.unhealthy
    verdict = plan.clusters.get(record.cluster)
    if not problem and (not state.is_reachable or (state.gates and verdict and verdict.sides_out)):
        problem = f"witnesses cannot reach {record.cluster}"
    if not problem and follows_checks and state.cannot_confirm and passing:
        problem = f"{state.cannot_confirm}, and {passing[0]} passes the health check"
    return _down(world, group, problem) if problem else _closed(group)


def _is_stalled(group: Group, switchover: Switchover) -> bool:
    allowed_s = _OVERDUE_S
    if switchover.stage is SwitchoverStage.CLOSING:
        allowed_s += switchover.grace_s + dns_wait_s(group, switchover)
    has_stopped = not switchover.run_id or switchover.stage is SwitchoverStage.COMMAND_FAILED
    return has_stopped or not group.is_current or group.now > switchover.updated_at + allowed_s


def _unfinished(group: Group, switchover: Switchover) -> Incident:
    cause = (
        STAGE_DESCRIPTIONS[switchover.stage] if group.is_current else "a takeover or restore interrupted it"
    )
    may_run = (
        switchover.run_id and group.is_current and switchover.stage is not SwitchoverStage.COMMAND_FAILED
    )
    caution = f"Check first whether {switchover.owner} is still running it. " if may_run else ""
    has_gateways = any(state.gates for state in group.clusters.values())
    return _incident(
        group,
        [group.record.cluster, switchover.target],
        kind="switchover-unfinished",
        summary=f"the switchover to {switchover.target} by {switchover.owner} is unfinished: {cause}",
        effect=_ALL_CLOSED if has_gateways else "DNS still answers with one site, which may not be ready.",
        reaction="gtm opens no cluster by itself.",
        next_step=caution + advise_unfinished(group, switchover),
    )


def _held_by_run(world: World, group: Group, run: RecoveryRun, incident: Incident) -> Incident:
    return replace(
        incident,
        summary=f"{_names(group)}: the recovery of {run.plan} to {run.target} {describe_run(run)}",
        reaction=f"Only the run opens {run.target}.",
        next_step=advise_held(world, group, run),
    )


def _several_pass(group: Group, passing: list[str]) -> Incident:
    active = group.record.cluster
    return _incident(
        group,
        passing,
        kind="several-leaders",
        summary=f"several clusters pass the health check: {abbreviate_names(passing)}",
        effect="The database may have more than one leader." if active in passing else _ALL_CLOSED,
        reaction=f"gtm keeps {active} and opens no other cluster." if active else "gtm opens none of them.",
        next_step="Demote all leaders but one, or use a check that only the leader passes. "
        f"`gtm explain {group.services[0]}` shows the checks.",
    )


def _none_passes(group: Group) -> Incident:
    # A lost site has a silent agent too, but it is unlikely to have the leader.
    if silent := [
        name for name, state in group.clusters.items() if state.cannot_confirm and state.is_reachable
    ]:
        names = abbreviate_names(silent)
        return _incident(
            group,
            group.clusters,
            kind="no-leader",
            summary=f"the agent of {names} is silent, and no other cluster passes the health check",
            effect=f"Requests fail, even if the database has its leader in {names}.",
            reaction="gtm needs a cluster's agent to open it.",
            next_step=f"Start the agent of {names}, or move the leader to a cluster whose agent runs. "
            f"`gtm explain {group.services[0]}` shows the checks.",
        )
    return _incident(
        group,
        group.clusters,
        kind="no-leader",
        summary="no cluster passes the health check",
        effect="Requests fail until the database has a leader.",
        reaction="gtm opens a cluster as soon as it is the only one that passes.",
        next_step=f"Check the database's election. `gtm explain {group.services[0]}` shows the checks.",
    )


def _unconfirmed(world: World, group: Group) -> Incident:
    active, state = group.record.cluster, group.cluster(group.record.cluster)
    incident = _incident(
        group,
        [active],
        kind="active-unconfirmed",
        summary="the active cluster is unconfirmed since a takeover or restore",
        effect=f"Requests fail unless {active} is still open and in rotation." if active else _ALL_CLOSED,
        reaction="gtm opens no cluster, because the record may be old.",
        next_step=f"Check which database is the primary. {_advise(world, group, best_target(group))}",
    )
    if state.cannot_confirm or not state.gates:
        return incident
    if not any(gate.is_open for gate in state.gates):
        return replace(incident, effect=_ALL_CLOSED)
    is_serving = state.has_confirmed(group.record.change_id, is_open=True) and not state.has_direct_clients
    if not (is_serving and state.is_usable) or state.unhealthy:
        return incident
    return replace(
        incident,
        severity=IncidentSeverity.WARNING,
        effect=f"{active} is still open, but would stay closed after a power cut.",
        reaction="gtm opens no other cluster, because the record may be old.",
    )


def _rebuilt(world: World, group: Group) -> Incident:
    active = group.record.cluster
    standby = best_target(group, excluded=active)
    move = f"{_advise(world, group, standby)} " if standby else ""
    return _incident(
        group,
        [active],
        kind="active-closed",
        summary=f"the active cluster {active} was rebuilt, so its database may be empty",
        effect=_ALL_CLOSED,
        reaction="gtm opens a rebuilt cluster only after a switchover.",
        next_step=f"Check which database has the data. {move}{_advise(world, group, active)}",
    )


def _missing(world: World, group: Group) -> Incident:
    return _incident(
        group,
        group.clusters,
        kind="no-active-cluster",
        summary="no active cluster is recorded",
        effect=_ALL_CLOSED,
        reaction="gtm does not guess which cluster may take writes.",
        next_step=f"Check which database is the primary. {_advise(world, group, best_target(group))}",
    )


def _down(world: World, group: Group, problem: str) -> Incident:
    active = group.record.cluster
    target = best_target(group, excluded=active)
    advice = _advise(world, group, target)
    return _incident(
        group,
        [active],
        kind="active-down",
        summary=f"the active cluster is unavailable: {problem}",
        effect="Requests probably fail.",
        reaction="gtm sends no traffic to a passive cluster.",
        next_step=f"Bring {active} back, or switch over. {advice}" if target else advice,
    )


def _closed(group: Group) -> Incident | None:
    active, state = group.record.cluster, group.cluster(group.record.cluster)
    reasons = [gate.reason for gate in state.gates if gate.reason and not gate.is_open]
    if reasons:
        problem, effect = f"closed: {reasons[0]}", _ALL_CLOSED
    elif state.partly_closed:
        problem, effect = f"partly closed: {state.partly_closed}", "Requests fail at newly started gateways."
    else:
        return None
    advice = "start its agent" if state.cannot_confirm else advise_switchover(group, active)
    return _incident(
        group,
        [active],
        kind="active-closed",
        summary=f"the active cluster {active} is {problem}",
        effect=effect,
        reaction="gtm opens a cluster only when it knows that no other site has taken over.",
        next_step=f"If the database in {active} is still the primary, {advice}.",
    )


def _standby_incidents(group: Group) -> Iterator[Incident]:
    """A silent agent has an incident of its own, and an override shows that the operator knows."""
    if group.mode == "leader" and not group.cluster(group.record.cluster).is_known_to_pass:
        return  # Without a leader, no cluster is a standby.
    names = [
        name
        for name, state in group.clusters.items()
        if not (state.is_reachable or state.cannot_confirm or state.cannot_open or state.is_drained)
    ]
    if names:
        incident = _incident(
            group,
            names,
            kind="standby-unreachable",
            summary=f"no endpoint responds in the passive cluster {abbreviate_names(names)}",
            effect="No request is affected, but the service cannot move there.",
            reaction=f"{group.record.cluster} stays active.",
            next_step=f"Repair the standby. `gtm explain {group.services[0]}` shows the failing checks.",
        )
        yield replace(incident, severity=IncidentSeverity.WARNING)


def _advise(world: World, group: Group, target: str) -> str:
    if target and target == group.record.cluster:
        return f"To keep {target}, {advise_switchover(group, target)}."
    if target:
        promotion = "" if group.plan else " Add --run if it needs a promotion."
        return f"To open {target}, {advise_switchover(group, target)}.{promotion}"
    for name, state in group.clusters.items():
        if state.is_forced_down and state.is_reachable and not state.cannot_confirm:
            flags = scope_flags(world, name, Action.FORCE_DOWN, group.services)
            commands = " and ".join(f"`gtm override clear {name} force-down {flag}`" for flag in flags)
            return f"If {name} can serve again, run {commands}."
    return f"No cluster is ready to become active. `gtm explain {group.services[0]}` shows their health."


def _incident(
    group: Group,
    clusters: Iterable[str],
    *,
    kind: str,
    summary: str,
    effect: str,
    reaction: str,
    next_step: str,
) -> Incident:
    return Incident(
        id=f"{kind}/{group.services[0]}",
        kind=kind,
        severity=IncidentSeverity.CRITICAL,
        summary=f"{_names(group)}: {summary}",
        services=group.services,
        clusters=_sorted_clusters(clusters),
        effect=effect,
        reaction=reaction,
        next_step=next_step,
    )


def _names(group: Group) -> str:
    return abbreviate_names(group.services)


def _sorted_clusters(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(names) - {""}))
