# SPDX-License-Identifier: Apache-2.0
"""Builds the output of `gtm explain`: why a service's traffic goes where it does.

It only reads the plan and the state behind it, so it cannot disagree with what is served.
"""

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from gtm.health.fleet import view_fleet
from gtm.health.mtls_checks import failed_links
from gtm.health.rotation_status import SIDES, AccessPath
from gtm.health.target_quorum import target_voters
from gtm.model.address_health import TargetStatus
from gtm.model.certificate_routes import omissions
from gtm.model.document import GlobalService, Sidecar
from gtm.model.explanation_line import ExplanationLine
from gtm.model.hosts.status import HostStatuses
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.mechanisms import PRECEDENCE, Mechanism, mechanism_of
from gtm.model.override import Override
from gtm.model.plan import (
    ClusterVerdict,
    Exclusion,
    Liveness,
    Route,
    RoutingPlan,
    ServicePlan,
    Source,
    SourceKind,
)
from gtm.model.reason import BY_ORDER, Because, Reason
from gtm.model.syntax.humanize import humanize_duration
from gtm.model.world import World
from gtm.policy.analysis.lockouts import served_lockouts
from gtm.policy.index.visibility import cluster_scope, read_egress_hosts, service_declaration
from gtm.routing.calls import describe_calls, telling_signals
from gtm.routing.eligibility import ClusterRotationPhase, RoutingCandidate, build_candidate, rotation_status
from gtm.routing.envoy_lb import LocalityHosts, assignment_loads
from gtm.routing.explanation.distances import Distances
from gtm.routing.explanation.history import describe_change_time, describe_ledger, describe_next_shares
from gtm.routing.explanation.mechanisms import (
    endpoint_check_of,
    explain_cluster,
    explain_link_probes,
    explain_retries,
)
from gtm.routing.impairments import describe_traffic
from gtm.routing.inputs.demand import demand_of
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.inputs.service import ServiceInputs, all_service_inputs
from gtm.routing.shares.site_orders import orders_by_source
from gtm.routing.simulation.certificates import ServiceInPlan, describe_failing_sites
from gtm.routing.simulation.cluster_load import service_loads
from gtm.routing.simulation.failed_links import FailedLinks, explain_failed_links
from gtm.routing.single_active.description import describe_active
from gtm.routing.target_status import doubtful_targets, target_statuses

_NO_CONSTRAINTS = frozenset(
    {
        Mechanism.LEADER_CHECK,
        Mechanism.PLACEMENT,
        Mechanism.SWITCHOVER,
        Mechanism.FORCE_UP,
        Mechanism.SILENT_AGENT,
        Mechanism.STRATEGY,
    }
)
"""The mechanisms that divert no traffic from the strategy's first choice."""
GATEWAY_FACTOR, GATEWAY_PANIC_PERCENT = 100_000, 1
"""The gateways' overprovisioning factor and panic threshold. A test keeps them equal to gtm.xds's."""
MAX_LISTED_CHANGES = 4
_DETAIL_STEPS = ("cluster", "eligibility", "constraint")
"""Without agents, these only repeat the lines about targets and shares."""


def explain_service(
    world: World, plan: RoutingPlan, service: ServiceKey | str, source: Source | None = None
) -> tuple[ExplanationLine, ...]:
    """Explain a service's routes for one source or all. Returns no lines if the service is not in the plan.

    The lines cover each cluster's liveness, votes, report, overrides and ledger. Then, for each source, come
    eligibility, shares, constraints, fallbacks, exclusions and the gateways' own failover. The TTL and the
    next scheduled change come last.
    """
    key = str(service)
    service_plan = plan.services.get(key)
    inputs = next(
        (
            candidate_inputs
            for candidate_inputs in all_service_inputs(world, view_fleet(world))
            if str(candidate_inputs.key) == key
        ),
        None,
    )
    if service_plan is None or inputs is None:
        return ()
    lines = [
        ExplanationLine(step="fact", subject=key, text=f"{lockout.describe()}; {lockout.cause.fix}")
        for lockout in served_lockouts(world, [key])
    ]
    chooser = (
        Mechanism.LEADER_CHECK if inputs.spec.routing.single_active == "leader" else Mechanism.SWITCHOVER
    )
    lines += [
        ExplanationLine(step="fact", subject=name, text=text, mechanism=chooser.label)
        for name, text in describe_active(inputs, world)
    ]
    for name in inputs.cluster_names:
        lines += _evidence_lines(inputs, plan, name, world)
        lines += explain_cluster(inputs, name, world)
    lines += [
        ExplanationLine(
            step="target", subject=status.cluster, text=str(status), mechanism=_target_label(inputs, status)
        )
        for status in target_statuses(world, inputs)
    ]
    for address in sorted(
        {override.cluster for override in inputs.overrides_by_id.values()} - set(inputs.cluster_names)
    ):
        lines += _override_lines(inputs, address, plan.plan_time)
    lines += _host_lines(world, inputs, service_plan)
    if not inputs.report_by_cluster and not inputs.spec.targets:
        lines.append(ExplanationLine(step="report", subject=key, text="no cluster exports this service"))
    lines += [
        ExplanationLine(step=step, subject=subject, text=text)
        for step, subject, text in describe_traffic(inputs, telling_signals(world, inputs.key))
    ]
    lines += explain_calls(world, inputs.key) + _subset_lines(key, service_plan)
    lines += _load_lines(inputs, plan, world) + _gateway_deviation_lines(inputs, world)
    lines += explain_retries(inputs, service_plan)
    lines += _source_lines(inputs, plan, world, source)
    if _has_only_targets(inputs):
        lines = [replace(line, is_detail=True) if line.step in _DETAIL_STEPS else line for line in lines]
    return (*lines, *_timing_lines(service_plan, world, inputs.key, plan.plan_time, source))


def _source_lines(
    inputs: ServiceInputs, plan: RoutingPlan, world: World, source: Source | None
) -> list[ExplanationLine]:
    """Explain the route of one source, or of each."""
    service_plan = plan.services[str(inputs.key)]
    lines: list[ExplanationLine] = []
    scope_lines_by_source = _scope_lines(inputs, world)
    order_lines_by_source = _order_lines(inputs, world)
    distances, links = Distances(world), failed_links(world)
    for route in service_plan.routes_in_use():
        if source is None or route.source == source:
            lines += (
                scope_lines_by_source.get(route.source, [])
                + order_lines_by_source.get(route.source, [])
                + _route_lines(inputs, distances.explained_route(route))
                + _gateway_lines(inputs, route)
                + _public_route_lines(service_plan, route)
                + list(explain_link_probes(world, plan, route))
                + _failed_link_lines(links, route)
            )
    return lines


def explain_calls(world: World, service: ServiceKey) -> list[ExplanationLine]:
    """Explain the gateways' own errors and the calls of partners, also for a partner's service."""
    return [
        ExplanationLine(step="traffic", subject=name, text=text)
        for name, text in describe_calls(world, service)
    ]


def _has_only_targets(service: ServiceInputs) -> bool:
    return bool(service.spec.targets) and not service.report_by_cluster


def _target_label(service: ServiceInputs, status: TargetStatus) -> str | UnsetType:
    """Name the mechanism that has taken one address out of DNS."""
    if status.drained:
        return Mechanism.DRAIN.label
    if status.healthy:
        return UNSET
    if status.is_intermittent:
        return Mechanism.INTERMITTENT_FAILURE.label
    is_ingress = any(each.has_ingress_check for each in service.destinations_by_cluster[status.cluster].all)
    return (Mechanism.INGRESS_CHECK if is_ingress else Mechanism.TARGET_CHECK).label


def _route_label(service: ServiceInputs, route: Route, because: Because) -> str | UnsetType:
    """Name the mechanism behind a reason. A cluster that lacks the service was never a choice."""
    if because.reason is Reason.NOT_EXPORTED:
        return UNSET
    return mechanism_of(because, _failed_check(service, route, because.values.get("cluster", ""))).label


def _failed_check(service: ServiceInputs, route: Route, cluster: str) -> Mechanism:
    """Return the check that decides a cluster's health for a route's source."""
    destinations = service.destinations_by_cluster.get(cluster)
    if route.source.kind is SourceKind.CLIENTS and destinations and not destinations.healthy:
        is_intermittent = all(each.is_intermittent for each in destinations.all)
        return Mechanism.INTERMITTENT_FAILURE if is_intermittent else Mechanism.TARGET_CHECK
    report = service.report_by_cluster.get(cluster)
    return endpoint_check_of(report.failing[0].reason if report and report.failing else "")


def _scope_lines(service: ServiceInputs, world: World) -> dict[Source, list[ExplanationLine]]:
    """Explain, for each cluster whose callers cannot call the service, what hides it."""
    resource = world.documents.get(DocumentKey("GlobalService", *service.key))
    if not isinstance(resource, GlobalService):
        return {}
    egress = read_egress_hosts(world.documents_of(Sidecar).values())
    lines = {}
    declaration = service_declaration(resource)
    for name, cluster in world.clusters().items():
        if reason := cluster_scope(cluster, egress).why_hidden(
            declaration, cluster_exports_service=name in service.report_by_cluster
        ):
            source = Source(SourceKind.CLUSTER, name)
            text = f"callers in {name} cannot call this service: {reason}"
            lines[source] = [ExplanationLine(step="scope", subject=name, text=text, source=str(source))]
    return lines


def _order_lines(service: ServiceInputs, world: World) -> dict[Source, list[ExplanationLine]]:
    """Name the sites of each source that `orderByLocality` applies to."""
    if not service.spec.routing.site_orders:
        return {}
    lines = {}
    for source, order in orders_by_source(service, fleet_inputs_of(world)).items():
        text = f"{', then '.join(order.sites)} (orderByLocality of {', '.join(order.localities)})"
        lines[source] = [ExplanationLine(step="order", subject=source.name, text=text, source=str(source))]
    return lines


def _gateway_deviation_lines(service: ServiceInputs, world: World) -> list[ExplanationLine]:
    """Describe the gateway reports that make real traffic differ from the plan or the service's settings."""
    lines = []
    for cluster, gateways in sorted(world.gateways.items()):
        for name, status in sorted(gateways.items()):
            if count := status.ejected.get(str(service.key)):
                hosts = "1 endpoint or peer gateway" if count == 1 else f"{count} endpoints or peer gateways"
                text = f"gateway {name} has ejected {hosts}, so its traffic may differ from the plan"
                lines.append(
                    ExplanationLine(
                        step="ejection",
                        subject=cluster,
                        text=text,
                        mechanism=Mechanism.OUTLIER_EJECTION.label,
                    )
                )
    return lines


def _load_lines(service: ServiceInputs, plan: RoutingPlan, world: World) -> list[ExplanationLine]:
    loads = service_loads(service, plan, demand_of(world))
    if loads is None:
        text = "capacity has no effect, because nothing measures this service's demand"
        is_unused = service.spec.capacity is not None and _has_only_targets(service)
        return [ExplanationLine(step="load", subject=str(service.key), text=text)] if is_unused else []
    lines = [
        ExplanationLine(
            step="load",
            subject=cluster_load.cluster,
            text=f"{cluster_load.load:g} requests/s "
            f"(limit {cluster_load.limit:g}, capacity {cluster_load.capacity:g})",
        )
        for cluster_load in loads.clusters
    ]
    excess_note = f", {loads.unserved:g} over capacity" if loads.unserved > 0 else ""
    return [
        *lines,
        ExplanationLine(
            step="load", subject=str(service.key), text=(f"{loads.demand:g} requests/s in total{excess_note}")
        ),
    ]


def _subset_lines(key: str, service_plan: ServicePlan) -> list[ExplanationLine]:
    """A rollout between subsets changes no route."""
    if not (split := service_plan.subset_split) or not split.weights:
        return []
    percents = " or ".join(map(str, sorted(set(split.weights.values()))))
    text = f"a rollout sends {percents} % of the requests to {split.new}, and the rest to {split.old}"
    return [ExplanationLine(step="fact", subject=key, text=text, mechanism=Mechanism.ROLLOUT.label)]


def _host_lines(world: World, inputs: ServiceInputs, service_plan: ServicePlan) -> list[ExplanationLine]:
    statuses = HostStatuses(world).of(inputs.key) if service_plan.hosts else ()
    unserved = {status.host: status.message for status in statuses if not status.is_served}
    texts = [
        f"DNS does not serve {host}: it {unserved[host]}" for host in service_plan.hosts if host in unserved
    ]
    if served := tuple(host for host in service_plan.hosts if host not in unserved):
        note = "" if inputs.spec.hosts else ", taken from the clusters' own ingress controllers"
        texts.insert(0, f"served as {_join_names(served)}{note}")
    lines = [ExplanationLine(step="hosts", subject=str(inputs.key), text=text) for text in texts]
    mechanism = Mechanism.MISSING_CERTIFICATE.label
    lines += [
        ExplanationLine(step="hosts", subject=cluster, text=str(because), mechanism=mechanism)
        for _, cluster, because in omissions(service_plan)
    ]
    return lines + [
        ExplanationLine(step="hosts", subject=cluster, text=text)
        for cluster, text in describe_failing_sites(ServiceInPlan(world, str(inputs.key), service_plan))
    ]


def _evidence_lines(
    service: ServiceInputs, plan: RoutingPlan, cluster_name: str, world: World
) -> list[ExplanationLine]:
    verdict = plan.clusters.get(cluster_name)
    lines = (
        [ExplanationLine(step="cluster", subject=cluster_name, text=_describe_liveness(verdict, world))]
        if verdict
        else []
    )
    report = service.report_by_cluster.get(cluster_name)
    if (targets := service.targets_of(cluster_name)) is not None:
        doubtful = doubtful_targets(world, service.key, target_voters(world))
        text = f"{targets.healthy - doubtful.count(cluster_name)} of {len(targets.all)} targets healthy"
        if unknown := doubtful.unknown[cluster_name]:
            text += f", {unknown} unknown"
        if failing := doubtful.failing[cluster_name]:
            text += f", {failing} failing without a quorum"
        lines.append(ExplanationLine(step="report", subject=cluster_name, text=text))
    elif report is None:
        lines.append(
            ExplanationLine(step="report", subject=cluster_name, text="does not export this service")
        )
    if report is not None:
        text = (
            f"{report.healthy} of {report.total} endpoints healthy, {report.degraded} degraded; served by "
            f"ingress {_join_names(report.served.ingress)}, public {_join_names(report.served.public)}"
            + (
                f"; using the last known health because the probe is inconclusive: {report.doubt}"
                if report.doubt
                else ""
            )
        )
        # If the agent says why endpoints fail, `explain_cluster` names the mechanism.
        is_unexplained = report.healthy < report.total and not report.failing
        mechanism = Mechanism.ENDPOINT_CHECK.label if is_unexplained else UNSET
        lines.append(ExplanationLine(step="report", subject=cluster_name, text=text, mechanism=mechanism))
    lines += _override_lines(service, cluster_name, plan.plan_time)
    history = describe_ledger(service, cluster_name, world)
    return lines + [ExplanationLine(step="fact", subject=cluster_name, text=text) for text in history]


def _override_lines(service: ServiceInputs, cluster_or_address: str, now: float) -> list[ExplanationLine]:
    """Describe the overrides of a cluster or an address."""
    lines = []
    for override_id, override in service.overrides_by_id.items():
        if override.cluster == cluster_or_address:
            text = f"{override.action} by {override.owner}, {_describe_expiry(override, now)} ({override_id})"
            lines.append(
                ExplanationLine(
                    step="override", subject=cluster_or_address, text=f"{text}: {override.reason}"
                )
            )
    return lines


def _describe_expiry(override: Override, now: float) -> str:
    if override.expires_at is None:
        return "until removed"
    remaining_s = override.expires_at - now
    return (
        f"for {humanize_duration(remaining_s)} more"
        if remaining_s > 0
        else f"ended {humanize_duration(-remaining_s)} ago"
    )


def _route_lines(service: ServiceInputs, route: Route) -> list[ExplanationLine]:
    source = str(route.source)
    lines = [
        ExplanationLine(
            step="eligibility",
            subject=name,
            text=_describe_eligibility(service, name, route.source),
            source=source,
        )
        for name in service.cluster_names
        if not service.spec.routing.single_active
    ]

    def decided(step: str, subject: str, text: str, because: Because) -> ExplanationLine:
        mechanism = _route_label(service, route, because)
        return ExplanationLine(step=step, subject=subject, text=text, source=source, mechanism=mechanism)

    lines += [
        decided("share", target.cluster, f"{target.weight} %: {target.because}", target.because)
        for target in route.targets
    ]
    lines += [
        ExplanationLine(step="constraint", subject=subject, text=text, source=source)
        for subject, text in _constraints(route)
    ]
    lines += [
        decided("fallback", fallback.cluster, f"{rank}: {fallback.because}", fallback.because)
        for rank, fallback in enumerate(route.fallbacks, start=1)
    ]
    lines += [
        decided("excluded", exclusion.cluster, _why_excluded(service, exclusion), exclusion.because)
        for exclusion in route.excluded
    ]
    if route.outcome is not None:
        lines.append(decided("outcome", source, str(route.outcome), route.outcome))
    return lines


def _why_excluded(service: ServiceInputs, exclusion: Exclusion) -> str:
    if exclusion.because.reason is Reason.NO_HEALTHY and _has_only_targets(service):
        return f"{exclusion.cluster} has no healthy target"
    return str(exclusion.because)


def _constraints(route: Route) -> list[tuple[str, str]]:
    """Return the reasons that keep the first choice from taking all traffic, in order of precedence."""
    if route.outcome is not None:
        return [(route.source.name, str(route.outcome))]
    reasons = [
        *((target.cluster, target.because) for target in route.targets),
        *((fallback.cluster, fallback.because) for fallback in route.fallbacks),
        *((exclusion.cluster, exclusion.because) for exclusion in route.excluded),
    ]
    binding = sorted(
        (PRECEDENCE[mechanism_of(because)], cluster, str(because))
        for cluster, because in reasons
        if (because.reason is Reason.SPILL or mechanism_of(because) not in _NO_CONSTRAINTS)
        and BY_ORDER not in because.values
    )
    if not binding and any(because.reason is Reason.PASSIVE for _, because in reasons):
        return [(route.source.name, "singleActive: only the active cluster gets traffic")]
    if not binding and any(BY_ORDER in because.values for _, because in reasons):
        return [(route.source.name, "none: orderByLocality and the strategy decide")]
    if not binding:
        return [(route.source.name, "none: the strategy alone decides")]
    return [(cluster, text) for _, cluster, text in binding]


def _gateway_lines(service: ServiceInputs, route: Route) -> list[ExplanationLine]:
    """Describe how a cluster's gateways split traffic between plans, using Envoy's arithmetic."""
    if route.source.kind is not SourceKind.CLUSTER or not route.targets:
        return []
    levels = [
        [
            _assumed_host_counts(
                service, route.source.name, target.cluster, target.weight, target.because.reason
            )
            for target in route.targets
        ],
        *(
            [_assumed_host_counts(service, route.source.name, fallback.cluster, 100, fallback.because.reason)]
            for fallback in route.fallbacks
        ),
    ]
    threshold = GATEWAY_PANIC_PERCENT if service.spec.routing.all_down == "failOpen" else 0
    predicted = assignment_loads(
        levels, overprovisioning_percent=GATEWAY_FACTOR, panic_threshold_percent=threshold
    )
    names = [[target.cluster for target in route.targets], *([target.cluster] for target in route.fallbacks)]
    shares = [
        f"{name} {load.total:.0f} %"
        for level, loads in zip(names, predicted.localities_by_priority, strict=True)
        for name, load in zip(level, loads, strict=True)
        if load.total > 0
    ]
    rejected_shares = (
        [f"{predicted.rejected_percent:.0f} % rejected"] if predicted.rejected_percent > 0 else []
    )
    text = ", ".join([*shares, *rejected_shares])
    if route.fallbacks:
        text += f"; if all targets fail, {route.fallbacks[0].cluster}"
    line = ExplanationLine(step="gateways", subject=route.source.name, text=text, source=str(route.source))
    return [replace(line, mechanism=Mechanism.PRIORITY_SPILL.label) if route.fallbacks else line]


def _public_route_lines(plan: ServicePlan, route: Route) -> list[ExplanationLine]:
    """Describe where a cluster's gateways send public clients, if not where they send its callers."""
    cluster = route.source.name
    public = (plan.public_routes or {}).get(cluster)
    if public is None or public.source != route.source or cluster not in plan.clusters:
        return []
    shares = ", ".join(f"{name} {weight} %" for name, weight in public.weights.items()) or "no site"
    fallbacks = ", then ".join(fallback.cluster for fallback in public.fallbacks)
    text = f"public clients that reach {cluster} go to {shares}"
    text += f"; if all targets fail, {fallbacks}" if fallbacks else ", with no fallback until DNS moves them"
    return [ExplanationLine(step="gateways", subject=cluster, text=text, source=str(route.source))]


def _failed_link_lines(links: FailedLinks, route: Route) -> list[ExplanationLine]:
    return [
        ExplanationLine(step="gateways", subject=route.source.name, text=text, source=str(route.source))
        for text in explain_failed_links(links, route)
    ]


def _assumed_host_counts(
    service: ServiceInputs, source_cluster: str, destination_cluster: str, weight: int, reason: Reason
) -> LocalityHosts:
    """Return a locality's host counts: reported ones for the local cluster, one healthy host for a peer."""
    counts = service.counts_by_cluster[destination_cluster]
    if destination_cluster != source_cluster:
        return LocalityHosts(weight, 1, 1)
    if reason in {Reason.PANIC, Reason.FAIL_OPEN} and not counts.healthy:
        # The agent marks the best endpoints as healthy, so that the cluster keeps its planned share.
        return LocalityHosts(weight, counts.total, counts.degraded or counts.total)
    return LocalityHosts(weight, counts.total, counts.healthy, counts.degraded)


def _describe_eligibility(service: ServiceInputs, cluster_name: str, source: Source) -> str:
    caller = source.name if source.kind is SourceKind.CLUSTER else None
    if caller is None:
        access = AccessPath.PUBLIC
    elif caller == cluster_name:
        access = AccessPath.LOCAL
    else:
        access = AccessPath.INGRESS
    candidate = build_candidate(service, cluster_name, access, caller)
    rule = _deciding_rule(service, cluster_name, access, caller)
    listener = "" if _has_only_targets(service) else f"{access}: "
    return f"{listener}{_describe_candidate(candidate)}; decided by: {rule}"


def _describe_candidate(candidate: RoutingCandidate) -> str:
    reason = f" ({candidate.because})" if candidate.because is not None else ""
    if candidate.phase is not ClusterRotationPhase.IN:
        labels = {
            ClusterRotationPhase.HELD: "waiting for failback",
            ClusterRotationPhase.OUT: "out of rotation",
        }
        return f"{labels.get(candidate.phase, candidate.phase)}{reason}"
    return (
        f"in rotation, {candidate.healthy_capacity_percent} % available, allowed "
        f"{candidate.allowed_share_percent} % of its share{reason}"
    )


def _deciding_rule(
    service: ServiceInputs, cluster_name: str, access: AccessPath, source_cluster: str | None
) -> str:
    """Return the row of the decision table in `gtm.health.rotation_status` that matched."""
    status = rotation_status(service, cluster_name, access, source_cluster)
    if status.because is not None:
        return status.because.reason.value
    if service.targets_of(cluster_name, access) is not None:
        return "the health of its targets"
    return "its current health report" if access in SIDES else "its health report, for local callers"


def _describe_liveness(verdict: ClusterVerdict, world: World) -> str:
    facts = ["served by its targets" if verdict.agentless else verdict.liveness.value]
    if verdict.liveness is not Liveness.FRESH and verdict.silent_since is not None:
        facts.append(f"no heartbeat for {world.calendar.age_s(verdict.silent_since, world.clock):.0f} s")
    if not verdict.active:
        facts.append("not active")
    if verdict.sides_out:
        facts.append(f"unreachable by quorum on {_join_names(verdict.sides_out)}")
    if verdict.links_down:
        facts.append(f"unreachable from {_join_names(verdict.links_down)}")
    return "; ".join(facts)


def _timing_lines(
    service_plan: ServicePlan, world: World, key: ServiceKey, now: float, source: Source | None
) -> tuple[ExplanationLine, ...]:
    change_at = service_plan.next_change_at
    service = str(key)
    changes = []
    if change_at is not None:
        share_changes = "; ".join(describe_next_shares(world, key, change_at, source)[:MAX_LISTED_CHANGES])
        when = describe_change_time(world, change_at, now)
        changes.append(f"{when}: {share_changes or 'the TTL changes or a timer ends'}")
    # A rollout's next step depends on its checks, so the plan does not schedule it.
    if (rollout := world.rollouts.get(key)) and rollout.active:
        state = f"rollout {key.namespace}/{rollout.name} ({rollout.phase.value})"
        changes.append(f"{state}: {rollout.message}" if rollout.message else state)
    return (
        ExplanationLine(
            step="ttl", subject=service, text=f"DNS answers may be cached for {service_plan.ttl_s} s"
        ),
        *(
            ExplanationLine(step="next", subject=service, text=text)
            for text in changes or ["no change is scheduled"]
        ),
    )


def _join_names(names: tuple[str, ...]) -> str:
    return ", ".join(names) or "none"
