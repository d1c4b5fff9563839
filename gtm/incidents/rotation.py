# SPDX-License-Identifier: Apache-2.0
"""Incidents of a cluster that a failure keeps out of rotation, wholly or partly, for some of its services.

The services' ledgers and first checks say which.
All services that are in the same state in one cluster share one incident.
"""

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from msgspec import UNSET
from msgspec.structs import replace

from gtm.health.overrides import address_drains, resolve_overrides, without_cluster_drains
from gtm.incidents.drains import drained_targets
from gtm.incidents.figures import FleetTrafficSplits
from gtm.incidents.services import clusters_failing_min_validity
from gtm.incidents.targets import failed_ingress_votes, failed_target_reason
from gtm.incidents.wording import (
    MAX_NAMED,
    abbreviate_names,
    describe_failover,
    failback_command,
    foreign_text,
)
from gtm.model.document import GlobalService, GlobalServiceSpec, Servers
from gtm.model.document.servers import servers_key
from gtm.model.ids import ServiceKey, Side
from gtm.model.impairment import ImpairmentState
from gtm.model.incident import Activity, Incident, IncidentSeverity
from gtm.model.ledger import ServiceLedger
from gtm.model.plan import Liveness, RoutingPlan, ServicePlan
from gtm.model.reason import Reason
from gtm.model.vote import AddressVote, IngressCause
from gtm.model.world import World
from gtm.recovery.plans.readiness.standbys import idle_standbys
from gtm.routing.eligibility import ACCESSES, DELIBERATE_ABSENCES
from gtm.routing.failing_checks import fails_health_checks
from gtm.routing.inputs.service import overrides_by_cluster
from gtm.routing.timing.overload import overloaded_peers
from gtm.routing.timing.ramp import StepRamp

_FAILURE_KINDS = frozenset(
    {
        "cluster-lost",
        "listener-out",
        "cluster-out",
        "awaiting-failback",
        "recovering",
        "service-down",
        "min-validity-failing",
    }
)
"""A ramp that follows one of these incidents belongs to a failure, and not to a drain."""
_UNREACHED_ADVICE = (
    "If clients can reach the address, a firewall drops only gtm's checks: "
    "allow the witnesses, or set the Cluster's ingressCheck to TCP."
)


@dataclass(frozen=True, slots=True)
class _OutOfRotationState:
    """One service's state in one cluster. `explanation` is a phrase that explains it."""

    incident_kind: str
    started_at: float | None
    explanation: str
    is_standby: bool = False
    has_no_endpoints: bool = False
    has_unreached_address: bool = False
    drained_server: str = ""
    """One of the cluster's registered servers, if all of them are drained."""


def rotation_incidents(
    world: World, plan: RoutingPlan, previous_incidents: Sequence[Incident], *, only: ServiceKey | None = None
) -> Iterator[Incident]:
    """Yield one incident for each cluster and state. Lost and drained clusters have none here.

    With `only`, the incidents are those of a fleet in which no other service fails.
    """
    services, overrides = world.global_services(), overrides_by_cluster(world)
    failed_before: dict[str, list[frozenset[str]]] = {}
    for incident in previous_incidents:
        if incident.kind not in _FAILURE_KINDS:
            continue
        affected = frozenset(incident.services)
        for cluster in incident.clusters:
            failed_before.setdefault(cluster, []).append(affected)
    groups: dict[tuple[str, str], dict[str, _OutOfRotationState]] = {}
    unconfirmed, idle = _services_with_failed_first_check(world), idle_standbys(world)
    for key in [only] if only else dict.fromkeys([*world.service_ledgers, *sorted(unconfirmed)]):
        name, ledger = str(key), world.service_ledgers.get(key, ServiceLedger())
        if key not in services or name not in plan.services:
            continue
        spec, service = services[key].spec, plan.services[name]
        for cluster in _clusters_to_check(world, plan, spec, service, ledger, check_all=key in unconfirmed):
            stored = overrides.get(cluster, [])
            stored = without_cluster_drains(stored) if cluster == service.bound_to else stored
            active_overrides = resolve_overrides(stored, name, world.clock)
            if active_overrides.drains or active_overrides.force_down or (name, cluster) in idle:
                continue
            if active_overrides.force_up and fails_health_checks(world, plan, name, cluster):
                continue  # `gtm.incidents.forced_up` reports it.
            ledger_entry_keys = _used_paths(world, key, ledger, cluster)
            ledger_entry_keys = [
                path
                for path in ledger_entry_keys
                if not (active_overrides.east_west_down and path.endswith(Side.INGRESS))
            ]
            ledger_entry_keys = [
                path
                for path in ledger_entry_keys
                if not (active_overrides.public_down and path.endswith(Side.PUBLIC))
            ]
            state = _out_of_rotation(spec, service, ledger, cluster, ledger_entry_keys)
            state = state or (
                _failed_first_check_state(spec, service, cluster) if key in unconfirmed else None
            )
            if state is None and (
                _failed_recently(world, key, ledger, cluster, ledger_entry_keys)
                or any(name in affected for affected in failed_before.get(cluster, ()))
            ):
                state = _ramp_up_state(world.clock, spec, ledger, ledger_entry_keys)
            state = state or _partial_rotation_state(world, name, spec, service, ledger, cluster)
            state = state and _with_recovering_standby(state, spec, service, cluster)
            state = state and _with_drained_servers(state, world, key, cluster)
            state = state and _with_target_failure(state, world, key, cluster)
            state = _with_ingress_failures(state, failed_ingress_votes(world, key, cluster))
            if state is None or (state.incident_kind == "listener-out" and plan.clusters[cluster].sides_out):
                continue  # `gtm.incidents.clusters` reports a listener that is out for all services.
            groups.setdefault((state.incident_kind, cluster), {})[name] = state
    split = FleetTrafficSplits(world, plan)
    for (kind, cluster), state_by_service in sorted(groups.items()):
        incident = _incident(split, kind, cluster, state_by_service)
        is_healthy = kind in ("awaiting-failback", "recovering")
        yield _with_overload(world, services, incident) if is_healthy else incident


def _with_recovering_standby(
    state: _OutOfRotationState, spec: GlobalServiceSpec, service: ServicePlan, cluster: str
) -> _OutOfRotationState:
    if state.incident_kind != "recovering":
        return state
    return dataclasses.replace(state, is_standby=_is_standby(spec, service, cluster))


def _with_drained_servers(
    state: _OutOfRotationState, world: World, key: ServiceKey, cluster: str
) -> _OutOfRotationState:
    """An agent does not get drained servers, so its report only says that there are no endpoints."""
    servers = world.documents.get(servers_key(key)) if state.has_no_endpoints else None
    report = world.services[key].get(cluster) if key in world.services else None
    if not isinstance(servers, Servers) or report is None or not report.servers or report.servers.ignored:
        return state
    own = [server for server in servers.spec.endpoints if server.cluster == cluster]
    if not own or not all(server.drained for server in own):
        return state
    return dataclasses.replace(state, explanation="its servers are drained", drained_server=own[0].socket)


def _with_target_failure(
    state: _OutOfRotationState, world: World, key: ServiceKey, cluster: str
) -> _OutOfRotationState:
    is_failing = state.incident_kind in ("cluster-out", "address-failing")
    reason = foreign_text(failed_target_reason(world, key, cluster)) if is_failing else ""
    return dataclasses.replace(state, explanation=f"{state.explanation} ({reason})") if reason else state


def _with_ingress_failures(
    state: _OutOfRotationState | None, votes_by_address: Mapping[str, Sequence[AddressVote]]
) -> _OutOfRotationState | None:
    """An address that has never responded fails only because another did, so clients may still reach it."""
    reasons = [vote.reason for votes in votes_by_address.values() for vote in votes if not vote.healthy]
    if not reasons or (state and state.incident_kind != "cluster-out"):
        return state
    unreached = [
        address
        for address, votes in votes_by_address.items()
        if all(vote.is_unreached and vote.causes != (IngressCause.CLUSTER,) for vote in votes)
    ]
    failure = f"the HTTP check fails at {abbreviate_names(list(votes_by_address))}"
    explanation = f"{state.explanation if state else failure} ({foreign_text(min(reasons))})"
    if unreached:
        explanation = (
            f"{abbreviate_names(unreached)} has never responded to gtm's checks, although another address did"
        )
    state = state or _OutOfRotationState("address-failing", None, "")
    return dataclasses.replace(state, explanation=explanation, has_unreached_address=bool(unreached))


def _with_overload(
    world: World, services: Mapping[ServiceKey, GlobalService], incident: Incident
) -> Incident:
    """Make a healthy cluster's incident critical if a wait that the user chose prolongs an overload."""
    cluster, peers_by_service = incident.clusters[0], {}
    for key in map(ServiceKey.parse, incident.services):
        spec, ledger = services[key].spec, world.service_ledgers[key]
        is_chosen = spec.routing.failback != "auto" or spec.routing.dwell
        waits = any(path.partition("/")[0] == cluster for path in ledger.out.keys() & ledger.returned.keys())
        if (shift := (ledger.impaired or {}).get(cluster)) and shift.state is ImpairmentState.RECOVERING:
            waits |= shift.percent < 100 and not shift.failback_approved
        if is_chosen and waits and (peers := overloaded_peers(world, key, spec, cluster)):
            peers_by_service[str(key)] = peers
    if not peers_by_service:
        return incident
    overloaded = abbreviate_names(sorted({peer for peers in peers_by_service.values() for peer in peers}))
    return replace(
        incident,
        severity=IncidentSeverity.CRITICAL,
        summary=f"{incident.summary}, during a likely overload of {overloaded}",
        effect=f"Requests for {abbreviate_names(list(peers_by_service))} fail in {overloaded}.",
        next_step=f"To end the wait, run `gtm failback {' '.join(peers_by_service)} --cluster {cluster}`.",
    )


def ramp_up_activity(world: World, previous_incidents: Sequence[Incident]) -> Iterator[Activity]:
    """Yield the clusters that ramp up after an override. The ramp after a failure is an incident."""
    services = world.global_services()
    reported = {
        (cluster, service)
        for incident in previous_incidents
        if incident.kind in _FAILURE_KINDS
        for cluster in incident.clusters
        for service in incident.services
    }
    ramps: dict[str, dict[str, _OutOfRotationState]] = {}
    for key, ledger in world.service_ledgers.items():
        paths_by_cluster: dict[str, list[str]] = {}
        for path in ledger.returned.keys() - ledger.out.keys() - ledger.drains.keys():
            paths_by_cluster.setdefault(path.partition("/")[0], []).append(path)
        for cluster, paths in paths_by_cluster.items():
            is_failure = (cluster, str(key)) in reported or _failed_recently(
                world, key, ledger, cluster, paths
            )
            if key not in services or is_failure:
                continue
            if ramp := _ramp_up_state(world.clock, services[key].spec, ledger, paths):
                ramps.setdefault(cluster, {})[str(key)] = ramp
    for cluster, by_service in sorted(ramps.items()):
        names = sorted(by_service)
        ramp = by_service[names[0]]
        scope = "" if len(names) == 1 else f" for {names[0]}"
        yield Activity(
            kind="return",
            started_s=ramp.started_at,
            summary=f"{cluster} is back in rotation for {abbreviate_names(names)}, and is "
            f"{ramp.explanation}{scope}",
            services=tuple(names),
            clusters=(cluster,),
        )


def _used_paths(world: World, key: ServiceKey, ledger: ServiceLedger, cluster: str) -> list[str]:
    """Omit a listener that lacks the service. It left rotation with the endpoints, and will not return."""
    paths = [f"{cluster}/{access}" for access in ACCESSES]
    report = world.services[key].get(cluster) if key in world.services else None
    if report is None:
        return paths
    for side, gateways in ((Side.INGRESS, report.served.ingress), (Side.PUBLIC, report.served.public)):
        absence = ledger.out.get(path := f"{cluster}/{side}")
        if absence is not None and absence.reason == Reason.NO_ENDPOINTS and not gateways:
            paths.remove(path)
    return paths


def _services_with_failed_first_check(world: World) -> set[ServiceKey]:
    """A first check moves traffic at once, but the ledger waits until further checks confirm the failure."""
    return {
        key
        for key, votes_by_witness in world.target_votes.items()
        for votes in votes_by_witness.values()
        for results in votes.targets.values()
        for vote in results.values()
        if vote.provisional and not vote.healthy
    }


def _failed_first_check_state(
    spec: GlobalServiceSpec, service: ServicePlan, cluster: str
) -> _OutOfRotationState | None:
    counts = service.clusters[cluster]
    if not counts.has_targets or counts.healthy:
        return None
    explanation = "no target passed its first check"
    return _OutOfRotationState("cluster-out", None, explanation, _is_standby(spec, service, cluster))


def _clusters_to_check(
    world: World,
    plan: RoutingPlan,
    spec: GlobalServiceSpec,
    service: ServicePlan,
    ledger: ServiceLedger,
    *,
    check_all: bool,
) -> Iterator[str]:
    """Yield the clusters that may serve the service: all of them, or those that the ledger mentions."""
    names = {path.partition("/")[0] for path in (*ledger.out, *ledger.returned, *ledger.held)}
    names.update(
        ledger.declined, service.impaired or (), service.clusters if check_all or ledger.failed else ()
    )
    if (
        service.active
    ):  # `gtm.incidents.single_active` reports all but a partial failure of the active cluster.
        counts = service.clusters.get(service.active.cluster)
        follows_leader = spec.routing.single_active != "manual"
        names &= {service.active.cluster} if counts and counts.healthy and not follows_leader else set()
    names.difference_update(clusters_failing_min_validity(service))  # `gtm.incidents.services` reports them.
    policy = spec.routing.policy
    for name in names & service.clusters.keys():
        verdict = plan.clusters.get(name)
        if verdict is None or not verdict.active:
            continue
        if verdict.liveness is Liveness.LOST and not service.clusters[name].has_targets:
            continue
        declared = world.clusters().get(name) if policy else None
        if not (policy and policy.forbids(name, declared.spec.locality.region if declared else name)):
            yield name


def _out_of_rotation(
    spec: GlobalServiceSpec,
    service: ServicePlan,
    ledger: ServiceLedger,
    cluster: str,
    ledger_entry_keys: Sequence[str],
) -> _OutOfRotationState | None:
    out = {path: ledger.out[path] for path in ledger_entry_keys if path in ledger.out}
    failures = {path: record for path, record in out.items() if record.reason not in DELIBERATE_ABSENCES}
    if not failures:
        grouped = [record.at for record in out.values() if record.reason == Reason.GROUPED]
        return _OutOfRotationState("grouped", min(grouped), "") if grouped else None
    since = min(record.at for record in failures.values())
    counts = service.clusters[cluster]
    is_standby = _is_standby(spec, service, cluster)
    if failures.keys() <= ledger.returned.keys():
        if spec.routing.failback == "manual":
            return _OutOfRotationState("awaiting-failback", since, "", is_standby)
        return _OutOfRotationState("recovering", since, "waiting for its failback delay or for flap damping")
    if not counts.total:
        return _OutOfRotationState(
            "cluster-out", since, "it lists no endpoints", is_standby, has_no_endpoints=True
        )
    if not (counts.healthy or counts.degraded):
        noun = "targets" if counts.has_targets else "endpoints"
        return _OutOfRotationState(
            "cluster-out", since, f"0 of {counts.total} {noun} are healthy", is_standby
        )
    if any(record.reason == Reason.NO_HEALTHY for record in failures.values()) and ledger.failed:
        return _OutOfRotationState(
            "cluster-out", since, "its load balancers fail their health check", is_standby
        )
    if any(record.reason in (Reason.UNREACHABLE, Reason.LOST) for record in failures.values()):
        return _OutOfRotationState("listener-out", since, "its gateways do not serve", is_standby)
    return _OutOfRotationState("recovering", since, "about to return to rotation")


def _is_standby(spec: GlobalServiceSpec, service: ServicePlan, cluster: str) -> bool:
    """Return whether the cluster would have no traffic even if it were healthy."""
    routing, routes = spec.routing, service.routes_in_use()[:1]
    if cluster in routing.listed_sites or any(map(drained_targets, routes)):
        return False
    serving = {target.cluster for route in routes for target in route.targets}
    if routing.strategy == "weighted":
        return not routing.weights.get(cluster) and any(routing.weights.get(name) for name in serving)
    preferred = routing.order[: routing.order.index(cluster)] if cluster in routing.order else routing.order
    return routing.strategy == "failover" and bool(serving) and serving <= set(preferred)


def _failed_recently(
    world: World, key: ServiceKey, ledger: ServiceLedger, cluster: str, ledger_entry_keys: Sequence[str]
) -> bool:
    """Return whether a recorded failure is newer than the end of the cluster's last override."""
    ended = world.cleared[cluster].at if cluster in world.cleared else {}
    override_ended_at = max(ended.get("", 0.0), ended.get(str(key), 0.0))
    return any(
        ledger.penalty[path][0] >= override_ended_at for path in ledger_entry_keys if path in ledger.penalty
    )


def _ramp_up_state(
    now: float, spec: GlobalServiceSpec, ledger: ServiceLedger, ledger_entry_keys: Sequence[str]
) -> _OutOfRotationState | None:
    ramp = spec.routing.ramp
    paths = [path for path in ledger_entry_keys if path in ledger.returned]
    levels = [StepRamp(ledger.returned[path], ramp.step, ramp.every).percent(now) for path in paths]
    level = min(
        [*levels, *(ledger.held[path] for path in ledger_entry_keys if path in ledger.held)], default=100
    )
    if level >= 100:
        return None
    started_at = min(map(ledger.return_time, paths), default=None)
    return _OutOfRotationState("recovering", started_at, f"ramping up, now at {level} %")


def _partial_rotation_state(
    world: World,
    service_name: str,
    spec: GlobalServiceSpec,
    service: ServicePlan,
    ledger: ServiceLedger,
    cluster: str,
) -> _OutOfRotationState | None:
    shift, counts = (service.impaired or {}).get(cluster), service.clusters[cluster]
    if shift and shift.state is ImpairmentState.RECOVERING and shift.percent < 100:
        if spec.routing.failback == "manual" and not shift.failback_approved:
            return _OutOfRotationState("awaiting-failback", shift.since, "")
        return _OutOfRotationState(
            "recovering", shift.since, f"at {shift.percent} % of its share after a gray failure"
        )
    if ledger.failed and counts.has_targets:
        failing = _failing_addresses(world, service_name, spec, ledger.failed, cluster)
        return (
            _OutOfRotationState("address-failing", None, abbreviate_names(failing))
            if failing and counts.healthy
            else None
        )
    if cluster in ledger.declined and 0 < 2 * counts.healthy < counts.total:
        detail = f"{counts.healthy} of {counts.total} endpoints are healthy"
        return _OutOfRotationState("cluster-degraded", ledger.declined[cluster], detail)
    return None


def _failing_addresses(
    world: World,
    service_name: str,
    spec: GlobalServiceSpec,
    failed_destination_ids: Sequence[str],
    cluster: str,
) -> list[str]:
    """Return a cluster's failed addresses that are not drained.

    Each of `failed_destination_ids` is `<key>[ <address>]`.
    """
    drained = address_drains(world.overrides.values(), service_name, world.clock)
    addresses = []
    for target in spec.targets or ():
        if target.cluster != cluster or target.name in drained:
            continue
        for entry in failed_destination_ids:
            key, _, address = entry.rpartition(" ")
            if entry == target.key:
                addresses.append(target.name)
            elif key == target.key and address not in drained:
                addresses.append(address)
    return addresses


def _describe_states(state_by_service: Mapping[str, _OutOfRotationState]) -> str:
    """Give the first few explanations. If they differ, name the services of each."""
    services_by_explanation: dict[str, list[str]] = {}
    for name in sorted(state_by_service):
        services_by_explanation.setdefault(state_by_service[name].explanation, []).append(name)
    if len(services_by_explanation) == 1:
        return next(iter(services_by_explanation))
    groups = list(services_by_explanation.items())
    parts = [f"{explanation} for {abbreviate_names(names)}" for explanation, names in groups[:MAX_NAMED]]
    if rest := sum(len(names) for _, names in groups[MAX_NAMED:]):
        parts.append(f"it differs for {rest} more")
    return "; ".join(parts)


def _repair_advice(cluster: str, state_by_service: Mapping[str, _OutOfRotationState]) -> str:
    steps = []
    if failing := [name for name, state in state_by_service.items() if not state.drained_server]:
        steps.append(f"Repair {cluster}. `gtm explain {min(failing)}` shows the failing checks.")
    if drained := state_by_service.keys() - failing:
        name = min(drained)
        command = f"gtm server add {name} {state_by_service[name].drained_server} --cluster {cluster}"
        steps.append(f"To return a drained server, run `{command} --undrain`.")
    return " ".join(steps)


def _incident(
    split: FleetTrafficSplits,
    incident_kind: str,
    cluster: str,
    state_by_service: Mapping[str, _OutOfRotationState],
) -> Incident:
    incident_id, services = f"{incident_kind}/{cluster}", sorted(state_by_service)
    names, first = abbreviate_names(services), services[0]
    detail = _describe_states(state_by_service)
    reaction = describe_failover(split, services, cluster)
    next_step = _repair_advice(cluster, state_by_service)
    summary = f"{cluster} is out of rotation for {names}: {detail}"
    effect = f"{cluster} gets none of that traffic."
    is_standby = all(absence.is_standby for absence in state_by_service.values())
    if incident_kind in ("cluster-out", "listener-out") and is_standby:
        summary = summary if "standby" in cluster else f"the standby {summary}"
        effect = f"Traffic cannot fail over to {cluster}."
        reaction = f"A preferred cluster serves. {reaction}"
    elif incident_kind in ("cluster-out", "listener-out") and any(
        split.unweighted_shares(name).get(cluster) for name in services
    ):
        effect = f"{cluster} still gets the traffic that no other cluster can take."
    elif incident_kind == "awaiting-failback":
        summary = f"{cluster} is healthy again, but waits for a manual failback of {names}"
        effect = "The traffic stays on the standby until you fail back."
        if is_standby:
            effect = f"No request is affected, but {cluster} is only a last resort until you fail back."
        next_step = f"To fail back, run `{failback_command(incident_id, services, cluster)}`."
    elif incident_kind == "recovering":
        summary = f"{cluster} has recovered for {names}, and is {detail}"
        effect = "No other cluster gets that traffic."
        next_step = f"Wait. `gtm explain {first}` shows when the traffic returns."
        if is_standby:
            effect = f"{cluster} is a standby, and a preferred cluster serves that traffic."
            next_step = f"Wait. `gtm explain {first}` shows when the recovery ends."
        elif any(split.shares(name).keys() - {cluster} for name in services):
            effect = "Some or all of its traffic is still served elsewhere."
    elif incident_kind == "address-failing":
        summary = f"{names}: failing health checks in {cluster}: {detail}"
        effect = f"{cluster} stays in rotation with its other addresses."
        reaction = "DNS answers omit the failing addresses."
        next_step = f"Repair the target. `gtm explain {first}` shows why its check fails."
    elif incident_kind == "cluster-degraded":
        summary = f"{cluster} has lost most of its endpoints for {names}: {detail}"
        effect = f"{cluster} stays in rotation with less capacity."
    elif incident_kind == "grouped":
        summary = f"{cluster} is out of rotation for {names}"
    unreached = [state.has_unreached_address for state in state_by_service.values()]
    if any(unreached):
        next_step = f"{next_step} {_UNREACHED_ADVICE}"
    return Incident(
        id=incident_id,
        kind=incident_kind,
        severity=IncidentSeverity.WARNING,
        started_s=min(
            (absence.started_at for absence in state_by_service.values() if absence.started_at is not None),
            default=None,
        ),
        summary=summary,
        services=tuple(services),
        clusters=(cluster,),
        effect=effect,
        reaction=reaction,
        next_step=next_step,
        may_be_intended=all(absence.has_no_endpoints for absence in state_by_service.values()),
        has_never_worked=(incident_kind == "address-failing" and all(unreached)) or UNSET,
    )
