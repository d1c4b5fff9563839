# SPDX-License-Identifier: Apache-2.0
"""Incidents of databases whose reported role contradicts the active cluster."""

from collections.abc import Iterator, Mapping

from gtm.model.document import RecoveryPlan
from gtm.model.hook import DatabaseRole
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.readiness import PlanReadiness, ReadinessRecord
from gtm.model.world import World
from gtm.recovery.plans.readiness.evidence import Observer
from gtm.recovery.plans.readiness.roles import Roles, current_roles
from gtm.recovery.switchover.observation import Group, observe_groups

_REFRESH = "`gtm recovery status --refresh`"
_REACTION = "gtm closes and promotes nothing by itself."


def role_incidents(
    world: World, plan: RecoveryPlan, readiness: PlanReadiness, observer: Observer
) -> Iterator[Incident]:
    if not readiness.has_wrong_role:
        return
    groups = {name: group for group in observe_groups(world) for name in group.services}
    databases = {
        str(plan.service_key(step.service)): current_roles(world, plan, step.service, observer)
        for step in plan.spec.switchovers
    }
    for service, roles in databases.items():
        group = groups.get(service)
        if group and roles.is_active_a_standby:
            yield _active_is_standby(service, readiness, databases)
        elif group and roles.is_standby_a_primary and roles.are_simultaneous:
            is_fenced = _awaits_rebuild(world, plan, readiness.standby)
            yield _two_primaries(service, readiness, roles, group, is_fenced=is_fenced)


def _awaits_rebuild(world: World, plan: RecoveryPlan, cluster: str) -> bool:
    """Return whether the last run fenced this cluster, and it has not passed its check since."""
    run, record = (
        world.recovery_runs.get(plan.plan_key),
        world.readiness.get(plan.plan_key, ReadinessRecord()),
    )
    return run is not None and cluster in run.fenced and record.protected_after_run != run.id


def _fence_others(service: str, plan: PlanReadiness, databases: Mapping[str, Roles], cluster: str) -> str:
    """A fenced run demotes none of the plan's databases, so a healthy primary there would stay writable."""
    results = {
        name: roles.at_active if cluster == plan.active else roles.at_standby
        for name, roles in databases.items()
        if name != service
    }
    return "".join(
        f"First make sure that {name} takes no writes in {cluster}, also after a reboot. "
        for name, result in results.items()
        if result is None or result.role is not DatabaseRole.STANDBY
    )


def _active_is_standby(service: str, plan: PlanReadiness, databases: Mapping[str, Roles]) -> Incident:
    active, other, roles = plan.active, plan.standby, databases[service]
    fenced = other
    promote = f"`gtm recovery run {plan.plan} --to {active} --fenced {other}`"
    if not roles.are_simultaneous:
        detail = f"the role in {other} is unknown"
        next_step = (
            f"Run {_REFRESH} to ask {other}. If its database is lost, make sure that it takes no writes, "
            f"also after a reboot, and run {promote}."
        )
    elif roles.is_standby_a_primary:
        detail, fenced = f"the primary is in {other}", active
        next_step = (
            f"Make sure that nothing promotes {active}, and run "
            f"`gtm recovery run {plan.plan} --to {other} --fenced {active}`. "
            f"{other} may have missed writes, so the run can ask you to accept an unknown loss."
        )
    else:
        detail = f"so is the one in {other}"
        next_step = (
            f"Undo whatever demoted it, and make sure that nothing promotes {other}. "
            f"Then run {promote} to promote it."
        )
    return Incident(
        id=f"active-is-standby/{service}",
        kind="active-is-standby",
        severity=IncidentSeverity.CRITICAL,
        started_s=(roles.at_active.role_since or None) if roles.at_active else None,
        summary=f"the active database of {service} in {active} is a standby, and {detail}",
        services=plan.services,
        clusters=(active,),
        effect=f"gtm sends the clients to {active}, where their writes fail.",
        reaction=_REACTION,
        next_step=_fence_others(service, plan, databases, fenced) + next_step,
    )


def _two_primaries(
    service: str, plan: PlanReadiness, roles: Roles, group: Group, *, is_fenced: bool
) -> Incident:
    active, other = plan.active, plan.standby
    summary = f"{service} has two primaries, in {active} and {other}"
    effect = f"gtm sends clients only to {active}. Writes that reach {other} another way split the data."
    repair = f"Stop the database in {other}, save any writes that only it has, and rebuild it from {active}."
    if not group.is_current:
        # After a takeover or restore, the record may name the cluster that has the older data.
        effect = "Each may have writes that the other lacks."
        repair = "Find out which database has the newer writes, and stop the other."
    elif is_fenced:
        summary = f"the fenced old primary of {service} in {other} is running as a primary again"
        effect = (
            f"{active} is the primary. gtm sends no clients to {other}, but direct clients can write there."
        )
    since = [
        result.role_since for result in (roles.at_active, roles.at_standby) if result and result.role_since
    ]
    return Incident(
        id=f"two-primaries/{service}",
        kind="two-primaries",
        severity=IncidentSeverity.CRITICAL,
        started_s=max(since, default=None),
        summary=summary,
        services=plan.services,
        clusters=tuple(sorted((active, other))),
        effect=effect,
        reaction=_REACTION,
        next_step=f"{repair} Then run {_REFRESH}.",
    )
