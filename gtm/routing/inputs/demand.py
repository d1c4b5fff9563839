# SPDX-License-Identifier: Apache-2.0
"""Derives each source's demand for each service, in offered requests per second, from load reports.

Agents smooth the rates (30 s up, 300 s down), so the planner keeps no history. A cluster reports its own
callers (`cluster:<itself>`) and the clients on its public listener (`clients:<locality>`). A locality's
demand is the sum over all clusters. The last report stays in effect when an agent is late or gone. It is
dropped only when the cluster has been LOST long enough for its traffic to move, because it would reserve
capacity that others need. Demand that was never reported is unknown, not zero.
"""

import math
from collections.abc import Mapping
from typing import NamedTuple

from immutables import Map

from gtm.model.ledger import ClusterLedger
from gtm.model.plan import SourceKind
from gtm.model.report import MAX_REQUEST_RATE, LoadReport
from gtm.model.world import World

MIN_REQUEST_RATE = 0.001
"""Rates below this count as 0. Agents do not report more digits."""
LOST_DEMAND_EXPIRY_S = 300.0
"""Seconds after a cluster is LOST until its clients and callers are assumed to have moved or gone."""
CLIENTS, CLUSTER = f"{SourceKind.CLIENTS.value}:", f"{SourceKind.CLUSTER.value}:"

Offered = Mapping[str, Mapping[str, float]]
"""Requests per second by service (`namespace/name`) and source (`cluster:eu`)."""


class ClusterLoadReports(NamedTuple):
    """One cluster's load reports and their totals. `landed` means that it is LOST and its demand has moved.

    `source` names its callers. `own` holds their demand by service, and `clients` holds client demand by
    service and source.
    """

    source: str
    reports: Map[str, LoadReport]
    landed: bool
    own: Mapping[str, float]
    clients: Offered


Demand = Mapping[str, ClusterLoadReports]
"""Load reports by cluster."""


def demand_of(world: World, previous: Demand | None = None) -> Demand:
    """Return all known demand, reusing the entries of `previous` whose reports are unchanged."""
    known = previous or {}
    found = {}
    for cluster, reports in sorted(world.loads.items()):
        landed, old = _demand_has_moved(world, cluster), known.get(cluster)
        if old is not None and old.reports is reports and old.landed == landed:
            found[cluster] = old
        elif reports:
            found[cluster] = _sum_load_reports(cluster, reports, landed)
    if previous is not None and len(found) == len(previous) and all(found[c] is known.get(c) for c in found):
        return previous
    return found


def next_demand_expiry(world: World, demand: Demand) -> float | None:
    """Return the next plan time at which a LOST cluster's demand is dropped."""
    times = [
        ledger.lost.at + LOST_DEMAND_EXPIRY_S
        for cluster, heard in demand.items()
        if not heard.landed
        and (ledger := world.cluster_ledgers.get(cluster, ClusterLedger())).lost is not None
        and (heard.clients or heard.own)
    ]
    return min((at for at in times if math.isfinite(at) and at > world.clock), default=None)


def offered_load(demand: Demand, service: str) -> dict[str, float]:
    """Return a service's requests/s by source, including zeros. The result is empty if nothing is known.

    Unreported client localities are omitted. They count as unknown only if all of them are unreported.
    """
    found = {heard.source: heard.own.get(service, 0.0) for heard in demand.values()}
    for heard in demand.values():
        for source, rate in heard.clients.get(service, {}).items() if heard.clients else ():
            found[source] = min(MAX_REQUEST_RATE, found.get(source, 0.0) + rate)
    return found if any(found.values()) else {}


def knows_clients(rates: Mapping[str, float]) -> bool:
    """Return whether the rates include demand from any client locality."""
    return any(source.startswith(CLIENTS) for source in rates)


def changed_services(before: Demand, after: Demand) -> frozenset[str]:
    if before is after:
        return frozenset()
    nothing = ClusterLoadReports("", Map(), False, {}, {})
    moved: set[str] = set()
    for cluster in before.keys() | after.keys():
        old, new = before.get(cluster, nothing), after.get(cluster, nothing)
        if old is new:
            continue
        moved |= _differing(old.own, new.own) | _differing(old.clients, new.clients)
        if old is nothing or new is nothing:
            # A cluster that starts or stops reporting affects every service that has demand.
            for heard in (*before.values(), *after.values()):
                moved |= heard.own.keys() | heard.clients.keys()
    return frozenset(moved)


def _differing(was: Mapping[str, object], now: Mapping[str, object]) -> set[str]:
    return {service for service in was.keys() | now.keys() if was.get(service) != now.get(service)}


def _demand_has_moved(world: World, cluster: str) -> bool:
    ledger = world.cluster_ledgers.get(cluster)
    if ledger is None or ledger.lost is None or not world.clock >= ledger.lost.at + LOST_DEMAND_EXPIRY_S:
        return False
    return any(
        other != cluster and world.cluster_ledgers.get(other, ClusterLedger()).lost is None
        for other in world.loads
    )


def _sum_load_reports(cluster: str, reports: Map[str, LoadReport], landed: bool) -> ClusterLoadReports:
    own = CLUSTER + cluster
    callers: dict[str, float] = {}
    clients: dict[str, dict[str, float]] = {}
    for _, report in () if landed else sorted(reports.items()):
        for load in report.loads:
            rate = load.requests_per_second
            if not math.isfinite(rate):
                continue
            rate = rate if rate >= MIN_REQUEST_RATE else 0.0
            if load.source == own:
                callers[load.service] = min(MAX_REQUEST_RATE, callers.get(load.service, 0.0) + rate)
            elif load.source.startswith(CLIENTS):
                part = clients.setdefault(load.service, {})
                part[load.source] = min(MAX_REQUEST_RATE, part.get(load.source, 0.0) + rate)
    return ClusterLoadReports(own, reports, landed, callers, clients)
