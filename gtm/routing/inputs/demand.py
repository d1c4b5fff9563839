# SPDX-License-Identifier: Apache-2.0
"""Derives each source's demand for each service, in offered requests per second, from load reports.

Agents smooth the rates (30 s up, 300 s down), so the planner keeps no history. A cluster reports its own
callers (`cluster:<itself>`) and the clients on its public listener (`clients:<locality>`). The last report
stays in effect when an agent is late or gone. It is dropped only when the cluster has been LOST long enough
for its traffic to move, because it would reserve capacity that others need. Demand that was never reported
is unknown, not zero.

A locality's demand is the sum over all clusters. The rates fall slowly, so clients that have moved count
twice for a few minutes. That only makes traffic spill over earlier. `load_without_double_counting` is for
decisions that an overestimate would prevent.
"""

import math
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from gtm.model.geography.site_orders import DEFAULT_CLIENTS
from gtm.model.ledger import ClusterLedger
from gtm.model.persistent_map import Map
from gtm.model.plan import SourceKind
from gtm.model.report import MAX_REQUEST_RATE, LoadReport
from gtm.model.world import World

MIN_REQUEST_RATE = 0.001
"""Rates below this count as 0. Agents do not report more digits."""
LOST_DEMAND_EXPIRY_S = 300.0
"""Seconds after a cluster is LOST until its clients and callers are assumed to have moved or gone."""
CLIENTS, CLUSTER = f"{SourceKind.CLIENTS.value}:", f"{SourceKind.CLUSTER.value}:"

RpsByServiceAndSource = Mapping[str, Mapping[str, float]]
"""Requests per second by service (`namespace/name`) and source (`cluster:eu`)."""


class ClusterLoadReports(NamedTuple):
    """One cluster's load reports and their totals."""

    local_source_name: str
    """The name of the cluster's own callers as a traffic source."""
    report_by_shard: Map[str, LoadReport]
    is_demand_dropped: bool
    """Whether the cluster has been LOST for so long that its demand is dropped."""
    local_rps_by_service: Mapping[str, float]
    """The demand of the cluster's own callers, by service."""
    client_demand: RpsByServiceAndSource
    """The demand of clients, by service and source."""
    recent_client_demand: RpsByServiceAndSource = MappingProxyType({})
    """The same rates, averaged over about 30 s."""
    client_localities: frozenset[str] = frozenset()
    """The localities that count. Agents still report a removed one while its rate decays."""


DemandByCluster = Mapping[str, ClusterLoadReports]
"""Load reports by cluster."""


def demand_of(world: World, previous: DemandByCluster | None = None) -> DemandByCluster:
    """Return all known demand, reusing the entries of `previous` whose reports are unchanged."""
    previous_demand = previous or {}
    localities = frozenset({DEFAULT_CLIENTS})
    if client_map := world.client_map():
        localities = frozenset(part.name for part in client_map.spec.all_localities)
    demand = {}
    for cluster, reports in sorted(world.loads.items()):
        is_demand_dropped = _is_demand_dropped(world, cluster)
        old = previous_demand.get(cluster)
        if (
            old is not None
            and old.report_by_shard is reports
            and old.is_demand_dropped == is_demand_dropped
            and old.client_localities == localities
        ):
            demand[cluster] = old
        elif reports:
            demand[cluster] = _sum_load_reports(cluster, reports, is_demand_dropped, localities)
    if (
        previous is not None
        and len(demand) == len(previous)
        and all(demand[name] is previous_demand.get(name) for name in demand)
    ):
        return previous
    return demand


def next_demand_expiry(world: World, demand: DemandByCluster) -> float | None:
    """Return the next plan time at which a LOST cluster's demand is dropped."""
    times = [
        ledger.lost.at + LOST_DEMAND_EXPIRY_S
        for cluster, report in demand.items()
        if not report.is_demand_dropped
        and (ledger := world.cluster_ledgers.get(cluster, ClusterLedger())).lost is not None
        and (report.client_demand or report.local_rps_by_service)
    ]
    return min((at for at in times if math.isfinite(at) and at > world.clock), default=None)


def offered_load(demand: DemandByCluster, service: str) -> dict[str, float]:
    """Return a service's requests/s by source, including zeros. The result is empty if nothing is known.

    Unreported client localities are omitted. They count as unknown only if all of them are unreported.
    """
    rates = {
        report.local_source_name: report.local_rps_by_service.get(service, 0.0) for report in demand.values()
    }
    for report in demand.values():
        if report.client_demand:
            for source, rate in report.client_demand.get(service, {}).items():
                rates[source] = min(MAX_REQUEST_RATE, rates.get(source, 0.0) + rate)
    return rates if any(rates.values()) else {}


def load_without_double_counting(demand: DemandByCluster, service: str) -> dict[str, float]:
    """Return `offered_load`, but count clients once even if they have just moved between clusters.

    A locality gets the sum of the clusters' recent rates, or the highest smoothed rate of one cluster. That
    forgets a past peak that was spread over several clusters.
    """
    recent_sums: dict[str, float] = {}
    highest_rates: dict[str, float] = {}
    for report in demand.values():
        recent_rates = report.recent_client_demand.get(service, {})
        for source, rate in report.client_demand.get(service, {}).items():
            _add_rate(recent_sums, source, recent_rates.get(source, rate))
            highest_rates[source] = max(rate, highest_rates.get(source, 0.0))
    return {
        source: max(recent_sums[source], highest_rates[source]) if source in recent_sums else rate
        for source, rate in offered_load(demand, service).items()
    }


def knows_clients(rps_by_source: Mapping[str, float]) -> bool:
    """Return whether the rates include demand from any client locality."""
    return any(source.startswith(CLIENTS) for source in rps_by_source)


def changed_services(before: DemandByCluster, after: DemandByCluster) -> frozenset[str]:
    if before is after:
        return frozenset()
    no_reports = ClusterLoadReports("", Map(), False, {}, {})
    changed: set[str] = set()
    for cluster in before.keys() | after.keys():
        old, new = before.get(cluster, no_reports), after.get(cluster, no_reports)
        if old is new:
            continue
        changed |= _services_with_changed_rps(old.local_rps_by_service, new.local_rps_by_service)
        changed |= _services_with_changed_rps(old.client_demand, new.client_demand)
        changed |= _services_with_changed_rps(old.recent_client_demand, new.recent_client_demand)
        if old is no_reports or new is no_reports:
            # A cluster that starts or stops reporting affects every service that has demand.
            for report in (*before.values(), *after.values()):
                changed |= report.local_rps_by_service.keys() | report.client_demand.keys()
    return frozenset(changed)


def _services_with_changed_rps(before: Mapping[str, object], after: Mapping[str, object]) -> set[str]:
    return {service for service in before.keys() | after.keys() if before.get(service) != after.get(service)}


def _is_demand_dropped(world: World, cluster: str) -> bool:
    ledger = world.cluster_ledgers.get(cluster)
    if ledger is None or ledger.lost is None or not world.clock >= ledger.lost.at + LOST_DEMAND_EXPIRY_S:
        return False
    return any(
        reporter != cluster and world.cluster_ledgers.get(reporter, ClusterLedger()).lost is None
        for reporter in world.loads
    )


def _sum_load_reports(
    cluster: str, report_by_shard: Map[str, LoadReport], is_demand_dropped: bool, localities: frozenset[str]
) -> ClusterLoadReports:
    local_source = CLUSTER + cluster
    local_rps_by_service: dict[str, float] = {}
    client_demand: dict[str, dict[str, float]] = {}
    recent_client_demand: dict[str, dict[str, float]] = {}
    counted_shards = [] if is_demand_dropped else sorted(report_by_shard.items())
    for _, report in counted_shards:
        for load in report.loads:
            rate = load.requests_per_second
            if not math.isfinite(rate):
                continue
            rate = rate if rate >= MIN_REQUEST_RATE else 0.0
            if load.source == local_source:
                _add_rate(local_rps_by_service, load.service, rate)
            elif load.source.startswith(CLIENTS) and load.source.removeprefix(CLIENTS) in localities:
                recent_rate = load.recent_requests_per_second
                if recent_rate is None or not 0 <= recent_rate < rate:
                    recent_rate = rate
                _add_rate(client_demand.setdefault(load.service, {}), load.source, rate)
                _add_rate(recent_client_demand.setdefault(load.service, {}), load.source, recent_rate)
    return ClusterLoadReports(
        local_source,
        report_by_shard,
        is_demand_dropped,
        local_rps_by_service,
        client_demand,
        recent_client_demand,
        localities,
    )


def _add_rate(rates: dict[str, float], name: str, rate: float) -> None:
    rates[name] = min(MAX_REQUEST_RATE, rates.get(name, 0.0) + rate)
