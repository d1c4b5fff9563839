# SPDX-License-Identifier: Apache-2.0
"""Plans a single-active service.

Invariant: the plan opens at most one cluster, the one that the stored record names, and none during a
switchover. Every route has at most one target and no fallback.

It holds because `_active_cluster` reads only the record, and these services bypass the code for shares,
ramps and fallbacks. Health and overrides can remove the target of a gateway's route, but never replace it.
Only DNS may name another cluster, because resolvers cache an empty answer. That cluster's gateways are
closed, or it is the target of a switchover. The agents enforce the plan at the receiver (ADR 0046).

With `singleActive: leader`, routes show the preferred cluster, but gateways may find the leader elsewhere.
"""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from gtm.health.failing_gateways import has_failed_listener
from gtm.health.rotation_status import AccessPath, usable_gateways
from gtm.model.ids import Side
from gtm.model.plan import Exclusion, Liveness, Route, ServicePlan, Source, SourceKind, Target
from gtm.model.reason import Because, Reason
from gtm.model.single_active import ActiveCluster
from gtm.policy.costs.distance import TrafficSource
from gtm.routing.eligibility import build_candidate
from gtm.routing.inputs.service import ServiceInputs, reported_hosts
from gtm.routing.service_clusters import client_routes, service_cluster, unreachable_last_resorts
from gtm.routing.single_active.candidates import leader_candidates
from gtm.routing.ttl import next_change_at

_OPERATOR_EXCLUSIONS = (Reason.FORCED_DOWN, Reason.FORBIDDEN, Reason.NOT_ACTIVE)


def plan_single_active(service: ServiceInputs, traffic_sources: Sequence[TrafficSource]) -> ServicePlan:
    follows_leader = service.spec.routing.single_active == "leader"
    if follows_leader:
        service = dataclasses.replace(service, is_active_record_current=True)
    elif _would_open_unconfirmed(service):
        service = dataclasses.replace(service, active_record=None)
    spec = service.spec
    active = _active_cluster(service)
    route_by_access = {access: _route(service, access) for access in AccessPath}
    if follows_leader:
        active = replace(active, candidates=leader_candidates(service))
        if route_by_access[AccessPath.PUBLIC].outcome and (entrance := _entrance_route(service, active)):
            route_by_access[AccessPath.PUBLIC] = entrance
    routes = tuple(
        replace(route_by_access[_access(entry.source, active.cluster)], source=entry.source)
        for entry in traffic_sources
    )
    clusters = {
        name: service_cluster(service, name)
        for name in service.cluster_names
        if service.counts_by_cluster[name].is_service_exported
    }
    is_steady = active.is_confirmed and route_by_access[AccessPath.PUBLIC].outcome is None
    return ServicePlan(
        hosts=spec.hosts or reported_hosts(service.report_by_cluster),
        routes=client_routes(routes)
        if spec.targets and not (spec.ports and service.report_by_cluster)
        else routes,
        clusters=clusters | unreachable_last_resorts(service, clusters, routes),
        ttl_s=round(spec.dns.ttl.max if is_steady else spec.dns.ttl.min),
        max_answers=spec.dns.max_answers,
        next_change_at=next_change_at(service, {}),
        active=active,
    )


def _entrance_route(service: ServiceInputs, active: ActiveCluster) -> Route | None:
    """Return a DNS route to the first candidate with a working gateway, because each one finds the leader."""
    for name in (candidate.cluster for candidate in active.candidates or ()):
        view, report = service.cluster_views[name], service.report_by_cluster.get(name)
        is_reachable = (
            view.verdict.liveness is not Liveness.LOST and Side.PUBLIC not in view.verdict.sides_out
        )
        has_gateway = (
            report and usable_gateways(view, report, Side.PUBLIC) and _has_own_gateways(service, name)
        )
        checked = service.destinations_by_cluster.get(name)
        if checked is not None and checked.all and not checked.healthy:
            continue
        if is_reachable and has_gateway and _has_dns_answer(service, name):
            return _build_route(
                service, name, Because(Reason.FOLLOWS_LEADER, {"cluster": name}), outcome=None
            )
    return None


def _would_open_unconfirmed(service: ServiceInputs) -> bool:
    """Return whether DNS would start to answer with an old record's site, which no gateway protects."""
    record = service.active_record
    if record is None:
        return False
    is_inherited = record.is_inherited and not service.is_active_record_current
    if not (is_inherited or (service.is_active_cluster_rebuilt and not record.switchover)):
        return False
    named = {record.cluster, record.switchover.target} if record.switchover else {record.cluster}
    return service.spec.headless or not all(
        _has_own_gateways(service, name) for name in named.intersection(service.cluster_names)
    )


def _active_cluster(service: ServiceInputs) -> ActiveCluster:
    record = service.active_record
    if record is None:
        return ActiveCluster()
    return ActiveCluster(
        cluster="" if record.switchover else record.cluster,
        change_id=record.change_id,
        previous=record.cluster if record.switchover and not service.targets_of(record.cluster) else "",
        is_confirmed=service.is_active_record_current,
        grace_s=record.switchover.grace_s if record.switchover else 0.0,
    )


def _access(source: Source, active_cluster: str) -> AccessPath:
    if source.kind is SourceKind.CLIENTS:
        return AccessPath.PUBLIC
    return AccessPath.LOCAL if source.name == active_cluster else AccessPath.INGRESS


def _route(service: ServiceInputs, access: AccessPath) -> Route:
    """Return the route of all sources that use this access path."""
    record = service.active_record
    if record is not None and record.switchover is not None:
        target = record.switchover.target
        because = Because(Reason.SWITCHOVER, {"target": target, "stage": record.switchover.stage.value})
        answer = _switchover_answer(service, record.cluster, target) if access is AccessPath.PUBLIC else ""
        return _build_route(service, answer, because, outcome=because)
    if record is None or not record.cluster:
        because = Because(Reason.NO_ACTIVE_CLUSTER)
        return _build_route(service, "", because, outcome=because)
    return _active_route(service, record.cluster, access)


def _active_route(service: ServiceInputs, cluster: str, access: AccessPath) -> Route:
    values = {"cluster": cluster}
    no_data = Because(Reason.ALL_DOWN_NO_DATA)
    if cluster not in service.cluster_names:
        return _build_route(service, "", no_data, outcome=no_data)
    candidate = build_candidate(service, cluster, access, None)
    status = candidate.rotation_status
    if status.is_in_rotation:
        reason = Reason.ACTIVE if service.is_active_record_current else Reason.ACTIVE_UNCONFIRMED
        if service.overrides_for(cluster, access).drains:
            reason = Reason.LAST_RESORT
        return _build_route(service, cluster, Because(reason, values), outcome=None)
    fails_open = service.spec.routing.all_down == "failOpen"
    gateways_use_route = service.spec.routing.single_active != "leader"
    if gateways_use_route and status.is_gateway_last_resort and (fails_open or candidate.has_ready_endpoints):
        # A stalled gateway fails its agent's and the witnesses' checks, and recovers before they notice.
        because = Because(Reason.UNREACHABLE_LAST_RESORT, values)
        return _build_route(service, cluster, because, outcome=because)
    is_addressable = (
        _has_dns_answer(service, cluster) if access is AccessPath.PUBLIC else status.is_usable_when_all_down
    )
    if is_addressable and fails_open:
        because = Because(Reason.FAIL_OPEN, values)
        return _build_route(service, cluster, because, outcome=because)
    route = _build_route(service, "", status.because or no_data, outcome=no_data)
    if access is AccessPath.PUBLIC and (passive := _passive_answer(service, cluster)):
        because = Because(Reason.PASSIVE, {"cluster": passive, "active": cluster})
        return replace(
            route,
            targets=(Target(cluster=passive, weight=100, because=because),),
            excluded=tuple(entry for entry in route.excluded if entry.cluster != passive),
            outcome=status.because or because,
        )
    return route


def _passive_answer(service: ServiceInputs, active: str) -> str:
    """Return the cluster whose closed gateways DNS answers while `active` is forced down, or ''."""
    routing = service.spec.routing
    is_forced_down = active in service.cluster_names and service.active_overrides[active].down(Side.PUBLIC)
    if not is_forced_down or service.spec.headless or routing.all_down != "failOpen":
        return ""

    def rank(name: str) -> tuple[bool, ...]:
        verdict = service.cluster_views[name].verdict
        return (
            verdict.liveness is Liveness.LOST
            or not verdict.public_gateways
            or Side.PUBLIC in verdict.sides_out
            or has_failed_listener(service.report_by_cluster.get(name), Side.PUBLIC),
            verdict.liveness is not Liveness.FRESH,
            bool(service.active_overrides[name].drains),
        )

    closed = [
        name
        for name in (*routing.order, *service.cluster_names)
        if _has_dns_answer(service, name) and _has_closed_gateways(service, name)
    ]
    return min(closed, key=rank, default="")


def _has_closed_gateways(service: ServiceInputs, cluster: str) -> bool:
    """A cluster that was fenced while it was cut off still reports an open gate."""
    report = service.report_by_cluster.get(cluster)
    if report is None or (report.gate and report.gate.is_open):
        return False
    return _has_own_gateways(service, cluster)


def _switchover_answer(service: ServiceInputs, previous: str, target: str) -> str:
    """Return the cluster that DNS answers during a switchover, because resolvers cache an empty answer."""
    has_target = _has_dns_answer(service, target)
    if not _has_dns_answer(service, previous):
        if has_target and _has_own_gateways(service, target):
            return target
        return _passive_answer(service, previous)
    # Without a gateway that closes, only a new answer stops new connections to the previous cluster.
    return target if has_target and not _has_own_gateways(service, previous) else previous


def _has_own_gateways(service: ServiceInputs, cluster: str) -> bool:
    gateways = service.cluster_views[cluster].verdict.gateways
    return service.targets_of(cluster) is None and not any(gateway.is_foreign for gateway in gateways)


def _has_dns_answer(service: ServiceInputs, cluster: str) -> bool:
    """Return whether a cluster has addresses that DNS may answer, healthy or not."""
    if cluster not in service.cluster_names or service.active_overrides[cluster].down(Side.PUBLIC):
        return False
    status = build_candidate(service, cluster, AccessPath.PUBLIC, None).rotation_status
    if status.because is not None and status.because.reason in _OPERATOR_EXCLUSIONS:
        return False
    report = service.report_by_cluster.get(cluster)
    if report is None or service.targets_of(cluster) is not None:
        return status.is_usable_when_all_down
    is_public = bool(service.spec.hosts or report.served.public or report.served.failing_public)
    return is_public and service.cluster_views[cluster].offers(Side.PUBLIC)


def _build_route(service: ServiceInputs, target: str, because: Because, *, outcome: Because | None) -> Route:
    """`because` applies to the active cluster, or to every cluster if none is active."""
    active = _active_cluster(service).cluster
    return Route(
        source=Source(SourceKind.CLIENTS, ""),
        targets=(Target(cluster=target, weight=100, because=because),) if target else (),
        excluded=tuple(
            Exclusion(
                cluster=name,
                because=because
                if active in ("", name)
                else Because(Reason.PASSIVE, {"cluster": name, "active": active}),
            )
            for name in service.cluster_names
            if name != target
        ),
        outcome=outcome,
    )
