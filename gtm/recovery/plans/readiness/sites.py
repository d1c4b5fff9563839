# SPDX-License-Identifier: Apache-2.0
"""Answers for each site whether every service could be restored after its loss.

Invariant: a site is ready only if the forecast of its loss is neither failing nor unknown. The forecast is
that of `gtm whatif`, but assumes that the operator has run the printed commands. A loss that leaves no
manager, DNS node or current etcd member fails both.

A `gtm up` node forecasts from its own state, and does not know at which site any node runs. So both answers
are at best unknown while a peer might be missing, or might decide differently.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache, partial
from math import ceil

from msgspec import UNSET
from msgspec.structs import replace

from gtm.health.mtls_checks import failed_links
from gtm.model.forecast_verdict import ForecastResult
from gtm.model.ids import ServiceKey
from gtm.model.outlook import Comparison, Outlook
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.readiness import (
    BoundService,
    NeededRecovery,
    PlanReadiness,
    Readiness,
    RecoveryStatus,
    SiteReadiness,
    UnplannedService,
)
from gtm.model.world import World
from gtm.recovery.plans.readiness.capacity import FleetCapacity
from gtm.recovery.plans.readiness.detection import LossDetection
from gtm.recovery.plans.readiness.evaluate import (
    NOT_CURRENT,
    Finding,
    fleet_readiness,
    is_agent_live,
    worst_state,
)
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER, Observer
from gtm.recovery.plans.readiness.standbys import unfinished_run
from gtm.routing.compute import PlanCache, replan
from gtm.routing.impairments import clusters_of
from gtm.routing.simulation.certificates import certificate_risks
from gtm.routing.simulation.etcd_members import EtcdMembers
from gtm.routing.simulation.failed_links import FailedLinks, describe_link, failed_peers
from gtm.routing.simulation.impact import ForecastBaseline, forecast_baseline, forecast_from_baseline
from gtm.routing.simulation.loss_verdict import Cause, LossVerdict, describe_gaps
from gtm.routing.simulation.losses import AfterLoss, apply_loss
from gtm.routing.simulation.verdict import Assessment, assess_forecast
from gtm.routing.single_active.following import single_active_groups

_MAX_REASONS = 20
_STATE_OF_RESULT = {ForecastResult.FAILING: Readiness.NOT_READY, ForecastResult.UNKNOWN: Readiness.UNKNOWN}


def recovery_status(
    world: World,
    routing: RoutingPlan,
    observer: Observer = ANY_OBSERVER,
    etcd: EtcdMembers | None = None,
    plan_cache: PlanCache | None = None,
) -> RecoveryStatus:
    """`etcd` is None for `gtm up`, which has none."""
    plans, unplanned = tuple(fleet_readiness(world, observer).values()), unplanned_services(world)
    site_of = _site_by_cluster(world)
    reporting = {name for name in site_of if is_agent_live(world, name)} | world.agentless_clusters()
    down = (site_of.keys() - reporting) | observer.failing_clusters
    stranded = _stranded_services(world, routing, site_of, reporting)
    detection = LossDetection(world, routing, {name for plan in plans for name in plan.services}, down)
    planned = replan(plan_cache, world)
    baseline = cache(partial(forecast_baseline, world, planned.plan))
    sites = []
    for site in sorted(set(site_of.values())):
        lost = {name for name in site_of if site_of[name] == site}
        affected = [plan for plan in plans if _is_affected(world, plan, lost)]
        covered = {name for plan in affected for name in plan.services}
        verdict = detection.assess(lost, etcd if observer.is_current else None)
        store, manual = verdict.etcd, detection.manual_failover(verdict, lost, covered)
        for gap in verdict.gaps:
            if gap.cause is Cause.NO_OTHER_CLUSTER:
                stranded[site].setdefault(gap.service, _cannot_fail_over(gap.service))
        findings = [
            *([store.problem] if store.problem else []),
            *_plan_findings(affected, lost),
            *(_unplanned_finding(entry) for entry in unplanned if entry.active in {"", *lost}),
            *_process_findings(world, {site}, has_etcd=etcd is not None),
            *(finding for name, finding in stranded.get(site, {}).items() if name not in covered),
            *((Readiness.READY, caveat) for caveat in manual.caveats),
        ]
        commands = [
            # Without etcd, a force-down or a switchover needs a takeover first, which `gtm status` shows.
            *(manual.commands if observer.is_current else ()),
            *(_command(plan) for plan in affected if _has_target(plan, {*lost, *down})),
        ]
        if not observer.is_current:
            findings = [(Readiness.UNKNOWN, NOT_CURRENT)]
        elif store.problem and store.problem[0] is Readiness.NOT_READY:
            commands = []  # Each of them writes to etcd.
        if worst_state(findings) is Readiness.READY:
            loss = apply_loss(world, planned, lost, LossVerdict())  # The commands close every gap.
            _, assessment = forecast_loss(baseline(), world, loss, plans, lost, is_current=True)
            findings = [*_forecast_findings(assessment, lost), *findings]
        findings += [(Readiness.UNKNOWN, doubt) for doubt in map(_peer_doubt, observer.peer_problems)]
        sites.append(
            SiteReadiness(
                site=site,
                state=worst_state(findings),
                reasons=_first_reasons(findings),
                commands=tuple(commands),
                assumption=verdict.assumption,
            )
        )
    return RecoveryStatus(
        sites=tuple(sites), plans=plans, without_plan=unplanned, bound_services=bound_services(world, routing)
    )


def _forecast_findings(assessment: Assessment, lost: set[str]) -> Iterator[Finding]:
    if state := _STATE_OF_RESULT.get(assessment.verdict.result):
        options = " ".join(f"--without {name}" for name in sorted(lost))
        yield state, f"{assessment.cause}; see `gtm whatif {options}`"


def _peer_doubt(problem: str) -> str:
    return f"the loss may leave no name server that fails over, because {problem}"


def _first_reasons(findings: list[Finding]) -> tuple[str, ...]:
    reasons = [reason for _, reason in findings]
    if len(reasons) > _MAX_REASONS:
        reasons[_MAX_REASONS:] = [f"and {len(reasons) - _MAX_REASONS} more"]
    return tuple(reasons)


def bound_services(world: World, routing: RoutingPlan) -> tuple[BoundService, ...]:
    """Return every service with `boundTo`, also if the declaration is ignored."""
    declared, entries = world.clusters(), []
    for key, resource in world.global_services().items():
        if (cluster := resource.spec.bound_to) is None:
            continue
        plan, problem = routing.services.get(str(key)), ""
        if plan is None or not plan.bound_to:
            others = sorted(plan.clusters.keys() - {cluster}) if plan else []
            problem = f"it runs in {', '.join(others)}" if others else f"{cluster} does not report it"
        site = declared[cluster].site if cluster in declared else cluster
        entries.append(BoundService(service=str(key), cluster=cluster, site=site, problem=problem))
    return tuple(entries)


def with_bound_services(
    forecast: Outlook, routing: RoutingPlan, lost: Collection[str], drained: Collection[str] = ()
) -> Outlook:
    """List the services that are bound to lost or drained clusters, in place of their outages."""
    lost_services = routing.services_bound_to(lost)
    sentences = [
        f"{name} is bound to {routing.services[name].bound_to}, and "
        + ("is lost with it" if name in lost_services else "stays there")
        for name in routing.services_bound_to({*lost, *drained})
    ]
    return (
        replace(without_outages_of(forecast, lost_services), bound=tuple(sentences))
        if sentences
        else forecast
    )


def unplanned_services(world: World) -> tuple[UnplannedService, ...]:
    """Return the single-active services that no plan switches over, alone or with their group."""
    services = world.global_services()
    named = {
        plan.service_key(step.service)
        for plan in world.recovery_plans().values()
        for step in plan.spec.switchovers
    }
    return tuple(
        UnplannedService(
            service=str(key),
            mode=services[key].spec.routing.single_active or "",
            active=world.active[key].cluster if key in world.active else "",
        )
        for group in single_active_groups(services)
        if named.isdisjoint(group)
        for key in group
    )


def forecast_loss(
    baseline: ForecastBaseline,
    world: World,
    loss: AfterLoss,
    plans: Iterable[PlanReadiness],
    lost: Collection[str],
    *,
    is_current: bool,
    has_etcd: bool = False,
    peer_problems: Sequence[str] = (),
    drained: Collection[str] = (),
    rejections: Sequence[str] = (),
) -> tuple[Outlook, Assessment]:
    """Return the forecast of a loss and its verdict, for `gtm whatif` and `gtm recovery status`.

    `world` has the demand that the forecast assumes. Ready plans replace the outages that they would end.
    """
    routing, needed = baseline.comparison.current.plan, _needed_recoveries(plans, lost)
    restored = {name for plan in needed if plan.state is Readiness.READY for name in plan.services}
    undetected = describe_gaps(gap for gap in loss.verdict.undetected if gap.service not in restored)
    certificates = certificate_risks(world, routing, loss.plan)
    outlook = replace(
        without_outages_of(forecast_from_baseline(baseline, loss.world, loss.plan), restored),
        recoveries=needed or UNSET,
        missing_certificates=certificates.missing or UNSET,
        late_certificates=certificates.late or UNSET,
        undetected=tuple(undetected) or UNSET,
        assumption=loss.verdict.assumption or UNSET,
        unchecked_hosts=loss.verdict.unchecked_hosts or UNSET,
    )
    outlook = with_bound_services(outlook, routing, lost, drained)
    assessment = assess_forecast(
        outlook,
        world,
        routing,
        is_current=is_current,
        lost=lost,
        rejections=rejections,
        action="drain",
        loses_quorum=loss.verdict.etcd.keeps_quorum is False,
        etcd_doubt=loss.verdict.etcd.doubt if lost else "",
        control_plane_losses=_control_plane_losses(world, loss, lost) if has_etcd else (),
        peer_doubt=_peer_doubt(peer_problems[0]) if lost and peer_problems else "",
    )
    return replace(outlook, verdict=assessment.verdict), assessment


def _control_plane_losses(world: World, loss: AfterLoss, lost: Collection[str]) -> list[str]:
    """Return what no site would have left. A site that keeps one of its clusters is not lost."""
    site_of = _site_by_cluster(world)
    sites = {site_of[name] for name in lost} - {site for name, site in site_of.items() if name not in lost}
    if not sites:
        return []
    problem = loss.verdict.etcd.problem
    findings = [*([problem] if problem else []), *_process_findings(world, sites, has_etcd=True)]
    return [reason for state, reason in findings if state is Readiness.NOT_READY]


def _site_by_cluster(world: World) -> dict[str, str]:
    declared = world.clusters()
    return {name: declared[name].site if name in declared else name for name in world.cluster_names()}


def _needed_recoveries(plans: Iterable[PlanReadiness], lost: Collection[str]) -> tuple[NeededRecovery, ...]:
    """Return the plans that an operator would have to run after the loss of these clusters."""
    needed = []
    for plan in plans:
        if plan.active not in lost:
            continue
        state, summary = plan.state, describe(plan)
        if plan.standby in lost:
            state, summary = Readiness.NOT_READY, f"{plan.plan} would lose both its clusters"
        elif state is Readiness.READY:
            summary += f"; expect an outage of {', '.join(plan.services)} until you run `{_command(plan)}`"
        needed.append(NeededRecovery(plan=plan.plan, state=state, services=plan.services, summary=summary))
    return tuple(needed)


def without_outages_of[Forecast: Comparison](forecast: Forecast, services: Collection[str]) -> Forecast:
    """Remove the outages and the unserved requests of these services from a forecast."""
    return replace(
        forecast.with_outcomes(each for each in forecast.failing_routes if each.service not in services),
        unserved={name: rate for name, rate in forecast.unserved.items() if name not in services},
    )


def describe(plan: PlanReadiness) -> str:
    """For example `the recovery plan shop/shop is not ready: db-check in us failed`."""
    text = f"the recovery plan {plan.plan} is {plan.state.replace('-', ' ')}"
    if plan.state is Readiness.UNKNOWN:
        text = f"the readiness of the recovery plan {plan.plan} is unknown"
    elif plan.state is Readiness.UNPROTECTED:
        text = f"{plan.plan} is unprotected"
    return f"{text}: {plan.reasons[0]}" if plan.reasons else text


def _command(plan: PlanReadiness) -> str:
    return f"gtm recovery run {plan.plan} --to {plan.standby} --fenced {plan.active}"


def _has_target(plan: PlanReadiness, unavailable: set[str]) -> bool:
    """With a wrong role, the repair is elsewhere unless the standby's database responds."""
    responds = all(check.role for check in plan.checks if check.cluster == plan.standby)
    return plan.standby not in {"", *unavailable} and (responds or not plan.has_wrong_role)


def _is_affected(world: World, plan: PlanReadiness, lost: set[str]) -> bool:
    if not plan.active:
        return True  # Its databases can be anywhere.
    if plan.state is Readiness.RUNNING or plan.has_wrong_role:
        return not lost.isdisjoint(plan.clusters)  # Either cluster may have the only copy of some writes.
    # No check runs while a run is stopped, and it may have promoted its target.
    run = unfinished_run(world, ServiceKey.parse(plan.plan))
    return plan.active in lost or (run is not None and run.target in lost)


def _plan_findings(plans: Sequence[PlanReadiness], lost: set[str]) -> Iterator[Finding]:
    for plan in plans:
        if lost.issuperset(plan.clusters):
            yield Readiness.NOT_READY, f"both clusters of {plan.plan} are at this site"
        elif plan.state in (Readiness.UNKNOWN, Readiness.RUNNING):
            yield Readiness.UNKNOWN, describe(plan)
        elif plan.state is not Readiness.READY:
            yield Readiness.NOT_READY, describe(plan)
        yield from ((Readiness.READY, warning) for warning in plan.other_warnings)


def _unplanned_finding(entry: UnplannedService) -> Finding:
    if entry.mode == "manual":
        return Readiness.NOT_READY, f"{entry.service} has no recovery plan"
    return (
        Readiness.UNKNOWN,
        f"{entry.service} depends on its database's own election, which gtm cannot check",
    )


def _process_findings(world: World, sites: Collection[str], *, has_etcd: bool) -> Iterator[Finding]:
    witnesses = world.witnesses()
    labels = {"manager": "manager"} | ({"dns": "DNS node"} if has_etcd else {})
    for role, label in labels.items():
        names = [name for name, heartbeat in world.heartbeats.items() if role in (heartbeat.roles or ())]
        if names and all(name in witnesses and witnesses[name].site in sites for name in names):
            yield Readiness.NOT_READY, f"no {label} is running at another site"


def _needed_failed_link(links: FailedLinks, service: ServicePlan, site: str, site_of: dict[str, str]) -> str:
    """Describe a failed link that surviving callers would need after the loss of a site, or return ''."""
    for route in service.routes_in_use():
        if (failed := failed_peers(links, route)) and site_of.get(route.source.name) != site:
            remaining = {cluster for cluster in clusters_of(route) if site_of[cluster] != site}
            if remaining and remaining <= failed.keys():
                return describe_link(links, route.source.name, min(remaining))
    return ""


def _cannot_fail_over(service: str) -> Finding:
    return Readiness.NOT_READY, f"{service} cannot fail over to another site"


def _stranded_services(
    world: World, routing: RoutingPlan, site_of: dict[str, str], reporting: set[str]
) -> dict[str, dict[str, Finding]]:
    """Return, by site and name, the ordinary services that the other sites might not carry."""
    capacity, links = FleetCapacity(world), failed_links(world)
    stranded: dict[str, dict[str, Finding]] = {site: {} for site in site_of.values()}
    for name, service in sorted(routing.services.items()):
        if service.active or service.bound_to or (inputs := capacity.service(ServiceKey.parse(name))) is None:
            continue
        choices = {frozenset(clusters_of(route)) for route in service.routes_in_use()}
        usable = frozenset[str]().union(*choices)
        if usable and not any(each.healthy or each.degraded for each in service.clusters.values()):
            # The routes of a service that fails open name clusters that do not work.
            for cluster in service.clusters.keys() & site_of.keys():
                stranded[site_of[cluster]][name] = Readiness.NOT_READY, f"{name} has no healthy endpoint"
            continue
        for site in {site_of[cluster] for cluster in usable}:
            others = {cluster for cluster in usable if site_of[cluster] != site}
            remaining = [choice & others for choice in choices if not choice <= others]
            spare_rps = capacity.spare_rps(inputs, others)
            if not all(remaining):
                stranded[site][name] = _cannot_fail_over(name)
            elif links and (problem := _needed_failed_link(links, service, site, site_of)):
                stranded[site][name] = Readiness.NOT_READY, f"{name} cannot fail over: {problem}"
            elif spare_rps is not None and spare_rps < 0:
                stranded[site][name] = (
                    Readiness.NOT_READY,
                    f"the other sites lack capacity for {ceil(-spare_rps)} requests/s of {name}",
                )
            elif any(reporting.isdisjoint(choice) for choice in remaining):
                stranded[site][name] = (
                    Readiness.UNKNOWN,
                    f"the agents of the other clusters of {name} are silent",
                )
    return stranded
