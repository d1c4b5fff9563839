# SPDX-License-Identifier: Apache-2.0
"""Renders each service's share, demand, error rate and health in the Prometheus text format.

The lines of a service are kept until its inputs change, and a thread renders them, so a scrape of a large
fleet does not block the event loop.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from prometheus_client.metrics_core import GaugeMetricFamily

from gtm.incidents import figures
from gtm.model.ids import ServiceKey
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.world import World
from gtm.routing.inputs.demand import DemandByCluster, changed_services, demand_of, offered_load

MAX_PAIRS = 5000
"""The most (service, cluster) pairs with series of their own. Every service gets an equal part."""
OTHER = "_other"

_DEMAND = GaugeMetricFamily(
    "gtm_service_demand_requests_per_second",
    "Smoothed offered load, without silent clusters",
    labels=["service"],
)
_ERRORS = GaugeMetricFamily(
    "gtm_service_error_ratio", "Failed fraction of the attempts in all clusters", labels=["service"]
)
_HEALTHY = GaugeMetricFamily(
    "gtm_service_healthy_ratio",
    "Healthy fraction of the endpoints or targets, without silent clusters",
    labels=["service"],
)
_CLUSTERS = GaugeMetricFamily(
    "gtm_service_clusters", "Clusters by state: ok, impaired or out", labels=["service", "state"]
)
_SHARE = GaugeMetricFamily(
    "gtm_service_cluster_share_ratio",
    "Fraction of the demand planned for a cluster",
    labels=["service", "cluster"],
)
_CLUSTER_ERRORS = GaugeMetricFamily(
    "gtm_service_cluster_error_ratio",
    "Failed fraction of the attempts at a cluster's endpoints",
    labels=["service", "cluster"],
)
_CLUSTER_HEALTHY = GaugeMetricFamily(
    "gtm_service_cluster_healthy_ratio",
    "Healthy fraction of a cluster's endpoints or targets; absent while its agent is silent",
    labels=["service", "cluster"],
)
_FAMILIES = (_DEMAND, _ERRORS, _HEALTHY, _CLUSTERS, _SHARE, _CLUSTER_ERRORS, _CLUSTER_HEALTHY)


class _RenderedServiceMetrics(NamedTuple):
    cache_key: tuple[object, ...]
    text_by_metric: Mapping[str, str]


class ServiceMetrics:
    """The cache of one process. It counts the services that it had to render."""

    def __init__(self, max_service_cluster_pairs: int = MAX_PAIRS) -> None:
        self._max_pairs = max_service_cluster_pairs
        self._lock = asyncio.Lock()
        self._demand: DemandByCluster = {}
        self._fleet_cache_key: object = None
        self._rendered_by_service: dict[str, _RenderedServiceMetrics] = {}
        self.render_count = 0

    async def text(self, world: World, plan: RoutingPlan) -> bytes:
        """Return the metrics of `plan`, which must be the plan of `world`."""
        async with self._lock:
            return await asyncio.to_thread(self.render, world, plan)

    def render(self, world: World, plan: RoutingPlan) -> bytes:
        """The blocking form of `text`."""
        demand = demand_of(world, self._demand)
        max_clusters = self._max_pairs // max(1, len(plan.services))
        silent = figures.SilentClusters.of(plan)
        fleet_cache_key = (max_clusters, silent, set(world.signal_reports) - set(world.heartbeats))
        cache = self._rendered_by_service if fleet_cache_key == self._fleet_cache_key else {}
        changed = changed_services(self._demand, demand) if cache else frozenset()
        services = {}
        for name, service in plan.services.items():
            key = ServiceKey.parse(name)
            cache_key = (service, world.signals.get(key), world.service_ledgers.get(key))
            rendered = cache.get(name)
            if (
                rendered is None
                or name in changed
                or list(map(id, cache_key)) != list(map(id, rendered.cache_key))
            ):
                lines = defaultdict[str, str](str)
                for family, labels, value in _samples(world, key, service, demand, silent, max_clusters):
                    # Resource names contain nothing that a label value must escape.
                    lines[family.name] += f'{family.name}{{{labels}service="{name}"}} {value:.6g}\n'
                rendered = _RenderedServiceMetrics(cache_key, lines)
                self.render_count += 1
            services[name] = rendered
        self._demand, self._fleet_cache_key, self._rendered_by_service = demand, fleet_cache_key, services
        return "".join(
            f"# HELP {family.name} {family.documentation}\n# TYPE {family.name} gauge\n"
            + "".join(rendered.text_by_metric.get(family.name, "") for rendered in services.values())
            for family in _FAMILIES
        ).encode()


def _samples(
    world: World,
    key: ServiceKey,
    service: ServicePlan,
    demand: DemandByCluster,
    silent_clusters: figures.SilentClusters,
    max_clusters: int,
) -> Iterator[tuple[GaugeMetricFamily, str, float]]:
    """Yield one service's samples. A value that is unknown has no sample."""
    signals = figures.current_signals(world, key, silent_clusters)
    clusters = service.clusters
    if rates := offered_load(figures.current_demand(demand, silent_clusters), str(key)):
        yield _DEMAND, "", sum(rates.values())
    if attempts := sum(signal.requests_per_second for signal in signals.values()):
        yield _ERRORS, "", sum(signal.errors / signal.window_s for signal in signals.values()) / attempts
    healthy, endpoints = figures.endpoint_counts(service, silent_clusters)
    if endpoints or not any(map(silent_clusters.includes, clusters)):
        yield _HEALTHY, "", healthy / max(1, endpoints)
    ledger = world.service_ledgers.get(key)
    removed_paths = ledger.out if ledger else ()
    out = {path.partition("/")[0] for path in removed_paths} & clusters.keys()
    impaired = {
        name for name, impairment in (service.impaired or {}).items() if impairment.is_confirmed
    } - out
    yield _CLUSTERS, 'state="ok",', len(clusters.keys() - out - impaired)
    yield _CLUSTERS, 'state="impaired",', len(impaired)
    yield _CLUSTERS, 'state="out",', len(out)
    rates = offered_load(figures.demand_in_effect(demand, silent_clusters), str(key))
    shares = figures.planned_shares(service, rates, silent_clusters)
    ranked = sorted(clusters, key=lambda name: (name not in impaired, name not in out, -shares[name], name))
    for name in ranked[:max_clusters]:
        label = f'cluster="{name}",'
        yield _SHARE, label, shares[name]
        if not silent_clusters.includes(name):
            yield _CLUSTER_HEALTHY, label, clusters[name].healthy / max(1, clusters[name].total)
        if name in signals:
            yield _CLUSTER_ERRORS, label, signals[name].error_ratio
    if rest := ranked[max_clusters:]:
        yield _SHARE, f'cluster="{OTHER}",', sum(shares[name] for name in rest)
