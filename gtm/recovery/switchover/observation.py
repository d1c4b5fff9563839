# SPDX-License-Identifier: Apache-2.0
"""Reads from the fleet state what is known about a group of single-active services in each cluster."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from gtm.health.fleet import ClusterView, view_fleet
from gtm.health.liveness import liveness
from gtm.model.calendar import Calendar
from gtm.model.check_failure import FailureKind
from gtm.model.document import RecoveryPlan
from gtm.model.ids import ServiceKey
from gtm.model.plan import Liveness
from gtm.model.recovery_run import RecoveryState
from gtm.model.report import ServiceReport
from gtm.model.single_active import ActiveRecord, GateReport
from gtm.model.world import World
from gtm.policy.analysis.lockouts import served_lockouts
from gtm.routing.inputs.service import ServiceInputs, overrides_by_cluster, service_inputs_of
from gtm.routing.single_active.commands import plans_by_database
from gtm.routing.single_active.following import passing_clusters, single_active_groups
from gtm.routing.target_status import results_by_witness
from gtm.store import keys


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterState:
    """One cluster's state for a whole group. Each text is a reason, and empty if it does not apply."""

    gates: tuple[GateReport, ...] = ()
    """One report for each service that gtm's gateways deliver there."""
    has_direct_clients: bool = False
    """Whether DNS sends clients to addresses that are not gtm's gateways."""
    cannot_confirm: str = ""
    disconnected_gateways: frozenset[str] = frozenset()
    """The unconfirmed gateways that have lost their agent. They may still be running."""
    cannot_open: str = ""
    unhealthy: str = ""
    is_reachable: bool = True
    """Whether its endpoints respond. A replica responds, but may fail a check for the leader."""
    is_known_to_pass: bool = False
    is_forced_down: bool = False
    is_drained: bool = False
    sidecar_lockout: str = ""

    @property
    def is_usable(self) -> bool:
        return self.is_reachable and not (self.cannot_open or self.cannot_confirm)

    @property
    def cannot_close(self) -> str:
        replicas = (gate.disconnected_replicas for gate in self.gates)
        names = ", ".join(sorted(self.disconnected_gateways.union(*replicas)))
        return self.cannot_confirm or (f"gateway {names} is not connected to its agent" if names else "")

    @property
    def is_kept_closed(self) -> bool:
        """Whether its agent keeps it closed although the record names it."""
        return any(gate.reason and not gate.is_open for gate in self.gates)

    @property
    def partly_closed(self) -> str:
        """Why a connected gateway may not open, although another is still open."""
        reasons = (
            gate.reason
            for gate in self.gates
            if gate.is_open and not self.disconnected_gateways.issuperset(gate.unconfirmed)
        )
        return next(filter(None, reasons), "")

    def has_confirmed(self, change_id: str, *, is_open: bool) -> bool:
        """A cluster is open without its disconnected gateways, but not closed."""
        excused = self.disconnected_gateways if is_open else frozenset()
        return all(
            gate.change_id == change_id and gate.is_open == is_open and excused.issuperset(gate.unconfirmed)
            for gate in self.gates
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """The services that share an active cluster, their record, and the clusters that may run them."""

    services: tuple[str, ...]
    mode: str
    record: ActiveRecord
    revision: int
    is_current: bool
    """False if the record is from before a takeover or restore."""
    clusters: Mapping[str, ClusterState]
    """In the order of `routing.order`."""
    lineage_id: str
    now: float
    ttl_s: float
    is_http_only: bool
    is_only_observed: bool
    calendar: Calendar = field(default_factory=Calendar)
    recovery_plan: str = ""
    """The RecoveryPlan whose run is moving the group, or has stopped with the group closed."""
    plan: RecoveryPlan | None = None
    """The RecoveryPlan that has a switchover step for one of the services."""
    has_unfinished_run: bool = False
    """Whether that plan has a run that must be resumed or aborted."""
    is_rebuilt: bool = False
    """Whether the record's cluster was rebuilt after it became active."""

    def cluster(self, name: str) -> ClusterState:
        return self.clusters.get(name) or _unknown_cluster(name, self.services[0])


def observe_groups(world: World, member: ServiceKey | None = None) -> Iterator[Group]:
    """Yield every group of single-active services, or only that of `member`."""
    resources = world.global_services()
    groups = single_active_groups(resources)
    if not groups:
        return
    views, overrides = view_fleet(world), overrides_by_cluster(world)
    plans = plans_by_database(world)
    for members in groups:
        if member is None or member in members:
            services = [service_inputs_of(world, views, overrides, key, resources[key]) for key in members]
            yield _observe(
                world, views, services, next((plans[key] for key in members if key in plans), None)
            )


def _observe(
    world: World,
    views: Mapping[str, ClusterView],
    services: Sequence[ServiceInputs],
    plan: RecoveryPlan | None,
) -> Group:
    run = world.recovery_runs.get(plan.plan_key) if plan else None
    revisions = {
        service.key: world.revisions.get(keys.active(service.key), 0)
        for service in services
        if service.key in world.active
    }
    latest = max(services, key=lambda service: revisions.get(service.key, -1))
    record = latest.active_record or ActiveRecord(cluster="", change_id="")
    clusters = {}
    passing = set(views).intersection(*map(passing_clusters, services))
    preferred = [name for name in latest.spec.routing.order if name in views]
    for name in dict.fromkeys([*preferred, *views]):
        if any(_runs_in(service, name) for service in services):
            clusters[name] = _cluster_state(world, services, name, passes=name in passing)
        elif any(service.spec.ports for service in services) and _lacks_reports(world, views[name]):
            clusters[name] = _unknown_cluster(name, str(latest.key))
    return Group(
        services=tuple(str(service.key) for service in services),
        mode=latest.spec.routing.single_active or "",
        record=record,
        revision=revisions.get(latest.key, 0),
        is_current=latest.active_record is None or latest.is_active_record_current,
        clusters=clusters,
        lineage_id=world.lineage.origin_id,
        now=world.clock,
        calendar=world.calendar,
        ttl_s=max(service.spec.dns.ttl.max for service in services),
        is_http_only=all(port.is_http for service in services for port in service.spec.ports),
        is_only_observed=all(service.spec.mode == "observe" for service in services),
        recovery_plan=_recovery_plan(world, str(latest.key), record),
        plan=plan,
        has_unfinished_run=run is not None and run.is_outstanding,
        is_rebuilt=any(service.is_active_cluster_rebuilt for service in services),
    )


def _recovery_plan(world: World, service: str, record: ActiveRecord) -> str:
    for run in world.recovery_runs.values():
        if record.switchover:
            if record.switchover.recovery_plan == run.plan and not run.is_finished:
                return run.plan
        elif run.state is RecoveryState.RUNNING and service in run.services:
            return run.plan
    return ""


def _runs_in(service: ServiceInputs, cluster: str) -> bool:
    return cluster in service.report_by_cluster or service.targets_of(cluster) is not None


def _lacks_reports(world: World, view: ClusterView) -> bool:
    """A store that began from a backup does not know which services a silent cluster runs."""
    return view.is_lifecycle_active and not view.is_agentless and view.name not in world.profiles


def _unknown_cluster(name: str, service: str) -> ClusterState:
    reason = f"{name} does not report {service}"
    return ClusterState(
        gates=(GateReport(),), cannot_confirm=reason, cannot_open=reason, unhealthy=reason, is_reachable=False
    )


def _cluster_state(
    world: World, services: Sequence[ServiceInputs], name: str, *, passes: bool
) -> ClusterState:
    present = [service for service in services if _runs_in(service, name)]
    gateways = world.profiles[name].gateways if name in world.profiles else ()
    external = {gateway.name for gateway in gateways if gateway.is_foreign}
    reports = [
        service.report_by_cluster[name]
        for service in present
        if service.spec.ports and name in service.report_by_cluster
    ]
    is_only_external = bool(external) and len(external) == len(gateways)
    gates = () if is_only_external else tuple(_own_gateways(report, external) for report in reports)
    unconfirmed = {gateway for gate in gates for gateway in gate.unconfirmed}
    disconnected = {node for node, status in world.gateways.get(name, {}).items() if not status.connected}
    unhealthy = [service for service in present if not _is_healthy(service, name)]
    lockouts = served_lockouts(world, [str(service.key) for service in present])
    return ClusterState(
        gates=gates,
        sidecar_lockout=next((each.describe() for each in lockouts if name in (each.clusters or ())), ""),
        has_direct_clients=any(service.targets_of(name) is not None for service in present)
        or bool(external and reports),
        cannot_confirm=f"the agent of {name} is silent" if gates and _is_silent(world, name) else "",
        disconnected_gateways=frozenset(unconfirmed & disconnected),
        cannot_open=next(filter(None, (_obstacle(service, name) for service in services)), ""),
        unhealthy=f"{name} has no healthy endpoint for {unhealthy[0].key}" if unhealthy else "",
        is_reachable=(not reports or liveness(world, name) is not Liveness.LOST)
        and all(_responds(world, service, name) for service in unhealthy),
        is_known_to_pass=passes,
        is_forced_down=any(service.active_overrides[name].force_down for service in present),
        is_drained=any(service.active_overrides[name].drains for service in present),
    )


def _own_gateways(report: ServiceReport, external: set[str]) -> GateReport:
    """External gateways never confirm. The wait for the DNS TTL covers their clients."""
    gate = report.gate or GateReport()
    return replace(gate, unconfirmed=tuple(name for name in gate.unconfirmed if name not in external))


def _is_silent(world: World, cluster: str) -> bool:
    """The last heartbeat of a lost site outlives a takeover for some seconds."""
    takeover, resource = world.lineage.takeover, world.clusters().get(cluster)
    was_lost = takeover is not None and resource is not None and resource.site in takeover.lost_sites
    is_old = world.revisions.get(keys.heartbeat(cluster), 0) <= world.revisions.get(keys.EPOCH, 0)
    return (was_lost and is_old) or liveness(world, cluster) is not Liveness.FRESH


def _obstacle(service: ServiceInputs, cluster: str) -> str:
    if not _runs_in(service, cluster):
        return f"{cluster} does not report {service.key}"
    view, policy = service.cluster_views[cluster], service.spec.routing.policy
    if not view.is_lifecycle_active:
        return f"the Cluster resource of {cluster} has the state {view.lifecycle_state}"
    if policy is not None and policy.forbids(cluster, view.region):
        return f"the routing policy of {service.key} forbids {cluster}"
    if service.active_overrides[cluster].force_down:
        return f"{cluster} is forced down for {service.key}"
    return ""


def _is_healthy(service: ServiceInputs, cluster: str) -> bool:
    report, destinations = (
        service.report_by_cluster.get(cluster),
        service.destinations_by_cluster.get(cluster),
    )
    if destinations is not None and destinations.all and not destinations.healthy:
        return False
    return report is None or bool(report.healthy or report.degraded)


def _responds(world: World, service: ServiceInputs, cluster: str) -> bool:
    report = service.report_by_cluster.get(cluster)
    failures = [endpoint.failure for endpoint in report.failing] if report else []
    destinations = service.destinations_by_cluster.get(cluster)
    for destination in destinations.all if destinations else ():
        if destination.address_or_cname:
            failures += [vote.failure for vote in results_by_witness(world, service, destination).values()]
    # A Service that selects only the leader's pod has no endpoints in a passive cluster.
    return not failures or any(failure.kind is not FailureKind.NO_RESPONSE for failure in failures)
