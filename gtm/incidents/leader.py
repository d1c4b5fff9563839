# SPDX-License-Identifier: Apache-2.0
"""Incidents of services with `singleActive: leader`, whose gateways need no record or agent (ADR 0048)."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gtm.incidents.advice import scope_flags
from gtm.incidents.wording import abbreviate_names
from gtm.model.ids import ServiceKey
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.override import Action
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.recovery.switchover.observation import Group, observe_groups


def leader_incidents(world: World, plan: RoutingPlan) -> Iterator[Incident]:
    if not any(
        service.spec.routing.single_active == "leader" for service in world.global_services().values()
    ):
        return
    for group in observe_groups(world):
        service = plan.services.get(group.services[0])
        if group.mode != "leader" or group.is_only_observed or group.record.switchover:
            continue
        if service is None or not service.active:
            continue
        passing = [name for name, state in group.clusters.items() if state.is_known_to_pass]
        serving = [entry.cluster for entry in service.active.candidates or () if entry.cluster in passing]
        yield from _unsupported_checks(world, group)
        if not passing:
            yield _no_leader(group)
        elif not serving:
            yield _excluded(world, group, passing[0])
        elif len(passing) > 1:
            yield _several_leaders(group, passing, serving)
        elif problem := group.cluster(serving[0]).partly_closed:
            yield _gateways_disagree(group, serving[0], problem)


def _several_leaders(group: Group, passing: Sequence[str], serving: Sequence[str]) -> Incident:
    return replace(
        _incident(
            group, "several-leaders", passing, f"several clusters claim to lead: {abbreviate_names(passing)}"
        ),
        effect="Each of them can get writes, so their data may diverge."
        if len(serving) > 1
        else f"Gateways use only {serving[0]}, but direct clients may write to another leader.",
        reaction=f"New connections prefer {serving[0]}. Open sessions stay where they are.",
        next_step=f"Demote all leaders but one, or use a check that only one passes. {_explain(group)}",
    )


def _no_leader(group: Group) -> Incident:
    silent = [name for name, state in group.clusters.items() if state.cannot_confirm]
    summary, effect = (
        "no cluster passes the health check",
        "Connections fail until the database has a leader.",
    )
    next_step = "Check the database's election."
    if silent:
        names = abbreviate_names(silent)
        summary = f"the leader is unknown, because no agent reports from {names}"
        effect = f"Connections work if the leader is in {names} and its gateways run. Otherwise they fail."
        next_step = f"Start the agent in {names}. If the whole site is down, check the database's election."
    return replace(
        _incident(group, "no-leader", silent or list(group.clusters), summary),
        effect=effect,
        reaction="Gateways use a leader as soon as it passes their own check.",
        next_step=f"{next_step} {_explain(group)}",
    )


def _excluded(world: World, group: Group, leader: str) -> Incident:
    state, fix = group.cluster(leader), "change that setting"
    if state.is_forced_down:
        flags = scope_flags(world, leader, Action.FORCE_DOWN, group.services)
        fix = "run " + " and ".join(f"`gtm override clear {leader} force-down {flag}`" for flag in flags)
    return replace(
        _incident(group, "active-down", [leader], f"the leader is in {leader}, but {state.cannot_open}"),
        effect="Connections fail.",
        reaction=f"Gateways do not use {leader}.",
        next_step=f"If {leader} may serve, {fix}. Otherwise, move the database's leader.",
    )


def _gateways_disagree(group: Group, leader: str, problem: str) -> Incident:
    return replace(
        _incident(group, "active-closed", [leader], f"the leader is in {leader}, but {problem}"),
        effect="Connections through those gateways fail.",
        reaction="A gateway uses only an endpoint that passes its own check.",
        next_step="Let the gateways reach the check's port, for example in NetworkPolicies, or set "
        f"singleActive: healthCheck. {_explain(group)}",
    )


def _unsupported_checks(world: World, group: Group) -> Iterator[Incident]:
    reports = world.services.get(ServiceKey.parse(group.services[0]))
    if reports and (names := sorted(name for name, report in reports.items() if report.unsupported_check)):
        summary = f"singleActive: leader does not support {reports[names[0]].unsupported_check} in {names[0]}"
        yield replace(
            _incident(group, "leader-check-unsupported", names, summary),
            effect=f"Gateways in {abbreviate_names(names)} cannot follow the leader by themselves.",
            reaction="They use the agent's results. Without any check, only the recorded cluster serves.",
            next_step="Change the check, or set singleActive: healthCheck.",
        )


def _explain(group: Group) -> str:
    return f"`gtm explain {group.services[0]}` shows the checks."


def _incident(group: Group, kind: str, clusters: Sequence[str], summary: str) -> Incident:
    return Incident(
        id=f"{kind}/{group.services[0]}",
        kind=kind,
        severity=IncidentSeverity.CRITICAL,
        summary=f"{group.services[0]}: {summary}",
        services=group.services,
        clusters=tuple(sorted(clusters)),
        effect="",
        reaction="",
        next_step="",
    )
