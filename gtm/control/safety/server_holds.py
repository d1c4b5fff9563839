# SPDX-License-Identifier: Apache-2.0
"""Holds a change of Servers after which some clients would have no healthy server. Pure.

It subtracts the drained and removed servers from the agents' reports, and plans the service again, so
policies, drains and a single active cluster count as they do in a failover. A new server does not count,
because nobody has checked it. A report can lag behind the resource, so each count is the lower of the two.
"""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import islice

from msgspec import UNSET
from msgspec.structs import replace

from gtm.control.safety.comparison import Comparison
from gtm.control.writes.proposed_state import only_services
from gtm.model.document import Servers
from gtm.model.document.servers import ServersSpec, socket_text
from gtm.model.hold import Hold, HoldKind, is_removable
from gtm.model.ids import ClusterName, ServiceKey, ServiceName
from gtm.model.locality import Locality, topology_labels
from gtm.model.persistent_map import Map
from gtm.model.plan import ServicePlan, Source
from gtm.model.report import LocalityHealth, ServiceReport
from gtm.model.syntax.humanize import join_names
from gtm.model.world import World
from gtm.routing.compute import compute_plan
lazy from gtm.control.writes.route_coverage import routed_subsets
lazy from gtm.xds.service_policies import translate_services

_FIX = "first add another server, and wait until it is healthy"


def server_holds(comparison: Comparison) -> Iterator[Hold]:
    for old, kept in _edited_servers(comparison):
        for loss in () if is_removable(old) else islice(_losses(comparison, old, kept), 1):
            yield Hold(
                kind=HoldKind.OUTAGE,
                subject=str(old.service),
                message=f"{old.service}: this takes away {loss}",
                fix=_FIX,
                resources=(str(old.key),),
            )


def plans_without_lost_servers(comparison: Comparison) -> Iterator[tuple[ServiceName, ServicePlan]]:
    """Yield the next plan of each service that loses a cluster's last healthy server, and of its group.

    `Comparison.planned` does not show this loss, because the planner reads only the agents' reports.
    """
    world, served = comparison.planned.after.world, comparison.planned.after.plan.services
    for old, kept in _edited_servers(comparison):
        before, after = (_down(comparison.world, old, spec, "", {}) for spec in (old.spec, kept))
        if after - before and str(old.service) in served:
            yield from _plans_without(world, old.service, after).items()


def _edited_servers(comparison: Comparison) -> Iterator[tuple[Servers, ServersSpec]]:
    """Yield each stored Servers resource that the change edits or deletes, with the servers that stay."""
    written = {document.key: document for document in comparison.documents}
    for key in (*written, *comparison.deletions):
        old, new = comparison.world.documents.get(key), written.get(key)
        if isinstance(old, Servers):
            keeps_port = isinstance(new, Servers) and new.spec.port == old.spec.port
            yield old, new.spec if isinstance(new, Servers) and keeps_port else ServersSpec()


def _down(
    world: World, old: Servers, spec: ServersSpec, subset: str, labels: Mapping[str, str]
) -> set[ClusterName]:
    """Return the clusters that would have no healthy server in a subset, if `spec` replaced `old`."""
    return {
        cluster
        for cluster, report in world.services.get(old.service, Map()).items()
        if _keeps_no_healthy_server(
            report,
            subset,
            _in_service(world, old.spec, cluster, labels),
            _in_service(world, spec, cluster, labels),
        )
    }


def _losses(comparison: Comparison, old: Servers, new: ServersSpec) -> Iterator[str]:
    world, service = comparison.world, old.service
    reports, down = world.services.get(service, Map()), partial(_down, world, old)
    before, after = down(old.spec, "", {}), down(new, "", {})
    if after - before and _strands_clients(comparison.states[1], service, before, after):
        clusters = join_names(sorted(after - before))
        yield f"its last healthy servers in {clusters}, and no other cluster would serve all their clients"
    takes_servers_away = not all(server in new.endpoints for server in old.spec.endpoints)
    if takes_servers_away and any(each.subset for report in reports.values() for each in report.localities):
        for subset, labels in _routed_subsets(comparison.states[1], service).items():
            healthy = {cluster for cluster, report in reports.items() if _healthy(report, subset)}
            if healthy - down(old.spec, subset, labels) and not healthy - down(new, subset, labels):
                yield f"the last healthy servers of its subset {subset}, to which a route sends traffic"


def _keeps_no_healthy_server(report: ServiceReport, subset: str, old: set[str], new: set[str]) -> bool:
    """A cluster that does not use the registered servers loses none."""
    if report.servers is UNSET or report.servers.ignored:
        return False
    unusable = (*report.failing, *report.servers.rejected)
    working = old - {socket_text(each.address, each.port) for each in unusable}
    return min(len(working & new), _healthy(report, subset) - len(working - new)) <= 0


def _healthy(report: ServiceReport, subset: str) -> int:
    return sum(each.healthy for each in report.localities if each.subset == subset)


def _in_service(world: World, spec: ServersSpec, cluster: ClusterName, labels: Mapping[str, str]) -> set[str]:
    """Return the cluster's servers that are not drained and have these labels."""
    assigned, resource = spec.assigned_to(cluster), world.clusters().get(cluster)
    region = resource.spec.locality.region if resource else ""
    return {
        server.socket
        for server in (assigned.endpoints if assigned else ())
        if labels.items()
        <= {**topology_labels(Locality(region, server.zone), cluster), **server.labels}.items()
    }


def _routed_subsets(world: World, key: ServiceKey) -> dict[str, Mapping[str, str]]:
    """Return the labels of each subset of a service that some route uses."""
    services = translate_services(world)[0]
    routed = {subset for each in services for target, subset in routed_subsets(each) if target == key}
    return {
        subset.name: dict(subset.labels)
        for each in services
        if each.key == key
        for port in each.ports
        for subset in port.backend.traffic_policy.subsets
        if subset.name in routed
    }


def _without_healthy(report: ServiceReport) -> ServiceReport:
    localities = (
        LocalityHealth(locality=each.locality, subset=each.subset, total=each.total, healthy=0)
        for each in report.localities
    )
    return replace(report, localities=tuple(localities))


def _strands_clients(
    world: World,
    service: ServiceKey,
    down_before: AbstractSet[ClusterName],
    down_after: AbstractSet[ClusterName],
) -> bool:
    """Return whether a source would lose its last healthy destination."""
    if service not in world.global_services():
        return False
    served = _served_sources(world, service, down_after)
    return not served or not served >= _served_sources(world, service, down_before)


def _plans_without(
    world: World, service: ServiceKey, down: AbstractSet[ClusterName]
) -> Mapping[ServiceName, ServicePlan]:
    """Plan a service and its failover group, as if the service had no healthy server in these clusters."""
    state = only_services(world, {service}).evolve(loads=Map())
    reports = state.services.get(service, Map())
    reports = reports.update({name: _without_healthy(reports[name]) for name in down if name in reports})
    return compute_plan(state.evolve(services=state.services.set(service, reports)))[0].services


def _served_sources(world: World, service: ServiceKey, down: AbstractSet[ClusterName]) -> set[Source]:
    plan = _plans_without(world, service, down).get(str(service))
    if plan is None:
        return set()
    healthy = {name for name, cluster in plan.clusters.items() if cluster.healthy}
    return {route.source for route in plan.routes if any(each.cluster in healthy for each in route.targets)}
