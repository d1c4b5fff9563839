# SPDX-License-Identifier: Apache-2.0
"""Aggregates traffic flows over services, for the dashboard's map. Pure.

Services are weighted by their request rates, or equally if no rates are known. Planned shares come from the
plan. Measured shares come from the clusters that receive the clients' requests.
"""

from collections import Counter, defaultdict

import msgspec

from gtm.incidents import figures
from gtm.model.ids import Percent, SourceName
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.routing.inputs.demand import DemandByCluster, demand_of, offered_load


class Flow(msgspec.Struct, frozen=True, kw_only=True):
    """The traffic from one source to one cluster."""

    source: SourceName
    """The traffic source: `clients:<locality>` or `cluster:<name>`."""
    cluster: str
    """The destination cluster."""
    share: Percent
    """The planned percentage of the source's traffic."""
    requests_per_s: float | None
    """The smoothed demand that clusters report now, split as planned. Null if demand is unknown."""
    stale_requests_per_s: float = 0.0
    """Further demand that STALE clusters last reported. It is old, so leave it out of totals."""
    measured: Percent | None
    """The smoothed percentage of the source's requests that arrive at the cluster. Null unless the source is
    clients, for a silent cluster, and while some of the clients use a STALE cluster."""
    services: int
    """The number of services that contribute to this flow."""


def flows(world: World, plan: RoutingPlan, service_filter: str = "") -> list[Flow]:
    """Return the flows of all services, or of `service_filter`, sorted by source and cluster."""
    silent = figures.SilentClusters.of(plan)
    demand = figures.demand_in_effect(demand_of(world), silent)
    current = figures.current_demand(demand, silent)
    names = [service_filter] if service_filter else list(plan.services)
    planned = defaultdict[tuple[str, str], _PlannedFlow](_PlannedFlow)
    source_rates = defaultdict[str, float](float)
    source_routes = Counter[str]()
    for name in names:
        rates = offered_load(demand, name)
        current_rates = rates if len(current) == len(demand) else offered_load(current, name)
        for route in figures.live_routes(plan.services[name], silent):
            source = str(route.source)
            source_rates[source] += rates.get(source, 0.0)
            source_routes[source] += 1
            for target in route.targets:
                flow = planned[source, target.cluster]
                flow.service_count += 1
                flow.weight_sum += target.weight
                flow.requests_per_s += rates.get(source, 0.0) * target.weight / 100
                flow.current_requests_per_s += current_rates.get(source, 0.0) * target.weight / 100
    arrivals = _arrivals_by_source(demand, set(names), silent)
    has_demand = any(source_rates.values())
    pairs = {(source, cluster) for source, percentages in arrivals.items() for cluster in percentages}
    rows = []
    for source, cluster in sorted(planned.keys() | pairs):
        flow = planned[source, cluster]
        source_rate = source_rates[source]
        # A source that sends no traffic weights all services equally.
        share = (
            100 * flow.requests_per_s / source_rate
            if source_rate
            else flow.weight_sum / max(1, source_routes[source])
        )
        measured = figures.arrival_percentage(arrivals.get(source, {}), cluster, silent)
        rows.append(
            Flow(
                source=source,
                cluster=cluster,
                share=round(share, 1),
                requests_per_s=round(flow.current_requests_per_s, 3) if has_demand else None,
                stale_requests_per_s=round(flow.requests_per_s - flow.current_requests_per_s, 3),
                measured=None if measured is None else round(measured, 1),
                services=flow.service_count,
            )
        )
    return rows


class _PlannedFlow(msgspec.Struct):
    """Sums over the services that route one source to one cluster."""

    service_count: int = 0
    weight_sum: int = 0
    requests_per_s: float = 0.0
    current_requests_per_s: float = 0.0
    """Like `requests_per_s`, but without the demand that silent clusters last reported."""


def _arrivals_by_source(
    demand: DemandByCluster, services: set[str], silent_clusters: figures.SilentClusters
) -> dict[str, dict[str, float]]:
    """Return each client locality's percentages by the cluster whose public listener received them."""
    by_source = defaultdict[str, list[dict[str, float]]](list)
    for (service, source), rates in figures.client_arrivals(demand, silent_clusters).items():
        if service in services:
            by_source[source].append(rates)
    return {
        source: figures.arrival_percentages(rates, silent_clusters) for source, rates in by_source.items()
    }
