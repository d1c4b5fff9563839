# SPDX-License-Identifier: Apache-2.0
"""The part of a report that says which site served which client, and how it is built from the samples.

Every list and name has a limit, because etcd stores the report and a response header can name any site.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

import msgspec

from gtm.drill.report.measurements import (
    SERVED_KINDS,
    SampledRequest,
    samples_of_services,
    service_and_source,
)
from gtm.model.ids import ClusterName, MonotonicTime, RequestCount, ServiceName

Period = Literal["before", "during", "after"]
PERIODS: tuple[Period, ...] = ("before", "during", "after")
SNAPSHOT_S = 5.0
"""A client's site in a period is taken from the period's last seconds, when caches have had the most time."""
MAX_CHARTED_SITES = 8
_MAX_CHART_INTERVALS = 120
_MAX_CLIENTS = 400
_MAX_SITES_PER_CLIENT = 4
_MAX_FAILURE_CAUSES = 5
_MAX_SERVICES = 20
_MAX_NAME_LENGTH = 63


class Served(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Requests by result. Each request counts in one field."""

    sites: dict[ClusterName, RequestCount] = {}
    """The successful requests of the busiest sites."""
    other: RequestCount = 0
    """The successful requests of all further sites."""
    unknown: RequestCount = 0
    """The successful requests whose site is unknown."""
    failed: RequestCount = 0
    """The requests that were lost or failed."""

    @property
    def total(self) -> int:
        return sum(self.sites.values()) + self.other + self.unknown + self.failed


class ServedInterval(msgspec.Struct, frozen=True, kw_only=True):
    """One column of the chart. It lies within one phase."""

    start_s: float
    """Seconds from the start of the drill to the start of the interval."""
    end_s: float
    """Seconds from the start of the drill to the end of the interval."""
    served: Served
    """The requests that were sent in the interval."""


class ClientSites(msgspec.Struct, frozen=True, kw_only=True):
    """The sites that served one source of one service."""

    label: str
    """`service from source`, or the name of a probe whose service is unknown."""
    periods: dict[Period, Served]
    """The requests in the last 5 s of each period, or else its last one. A period without any is missing."""
    failed: RequestCount
    """The requests that were lost or failed since the first phase."""
    service: ServiceName = ""
    """The service. Empty if it is unknown, or was stored before 0.8.0."""
    source: str = ""
    """The source, or the name of a probe whose service is unknown. Empty if stored before 0.8.0."""


class FailureCause(msgspec.Struct, frozen=True, kw_only=True):
    """The requests that failed in the same way since the first phase."""

    error: str
    """The status or error class. Empty if it is unknown."""
    site: str
    """The site. Empty if it is unknown."""
    count: RequestCount
    """The number of requests."""


class RequestRate(msgspec.Struct, frozen=True):
    """A service's mean traffic."""

    requests_per_s: float
    """All requests per second."""
    errors_per_s: float
    """Failed requests per second."""


RatesByPeriod = dict[Period, RequestRate]
"""The mean traffic in each period that has a measurement."""


class ServiceRates(msgspec.Struct, frozen=True, kw_only=True):
    """A service's real traffic beside the drill's own."""

    service: ServiceName
    """The service, as `namespace/name`."""
    real: RatesByPeriod
    """The attempts that gateways or Prometheus queries measured. They include the drill's requests."""
    drill: RatesByPeriod
    """The drill's own requests."""


class TrafficRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Where a drill's requests were served."""

    intervals: tuple[ServedInterval, ...] = ()
    """The requests over time. If the report has `services`, other services count only when they fail."""
    clients: tuple[ClientSites, ...] = ()
    """At most 400 clients. Those that saw failures or changed sites come first."""
    omitted_clients: int = 0
    """The number of clients that `clients` has no room for."""
    displaced: Served | None = None
    """The last requests during the fault of the clients that the drill's clusters served before it. Null if
    there was no such client."""
    failures: tuple[FailureCause, ...] = ()
    """The five most frequent causes of failures."""
    services: tuple[ServiceRates, ...] = ()
    """At most 20 services that have traffic signals, those with the most errors first."""


class DrillTimeline(NamedTuple):
    """The times at which a drill started, entered each phase, lifted its fault and ended."""

    started_at: MonotonicTime
    phases_at: Sequence[MonotonicTime]
    fault_ended_at: MonotonicTime
    ended_at: MonotonicTime
    moved_at: MonotonicTime = 0.0
    """When the traffic had moved, or 0. Earlier requests do not show where it was at the end of the fault."""

    def bounds(self) -> dict[Period, tuple[float, float]]:
        """Return the start and end of each period. A drill without a fault has only one."""
        if not self.phases_at:
            return {"before": (self.started_at, self.ended_at)}
        edges = (self.started_at, self.phases_at[0], self.fault_ended_at, self.ended_at)
        return dict(zip(PERIODS, pairwise(edges), strict=True))


def summarize_traffic(
    samples: Iterable[SampledRequest],
    timeline: DrillTimeline,
    affected_clusters: Collection[str],
    affected_services: Collection[str],
    real_rates: Mapping[ServiceName, RatesByPeriod],
) -> TrafficRecord:
    """Aggregate a drill's requests. Without `affected_services`, the fault applies to all services."""
    requests = sorted(
        (sample for sample in samples if sample.kind != "dns" and sample.at >= timeline.started_at),
        key=lambda sample: sample.at,
    )
    requests_by_client = defaultdict[tuple[str, str, str], list[SampledRequest]](list)
    for request in requests:
        if request.kind in SERVED_KINDS:
            requests_by_client[request.label, *service_and_source(request)].append(request)
    clients, displaced = [], []
    for (label, service, source), own_requests in sorted(requests_by_client.items()):
        snapshots = _snapshots(own_requests, timeline)
        periods = {period: _count(last, _MAX_SITES_PER_CLIENT) for period, last in snapshots.items()}
        failed = len(_failures(own_requests, timeline))
        clients.append(
            ClientSites(label=label, periods=periods, failed=failed, service=service, source=source)
        )
        before = samples_of_services(snapshots.get("before", ()), affected_services)
        if any(_site(request) in affected_clusters for request in before):
            displaced.append(snapshots.get("during", []))
    clients.sort(key=lambda client: (not client.failed, not _changed_sites(client)))
    charted = samples_of_services((request for request in requests if request.ok), affected_services)
    charted += [request for request in requests if not request.ok]
    last_requests = [request for snapshot in displaced for request in snapshot]
    return TrafficRecord(
        intervals=_intervals(charted, timeline, affected_clusters),
        clients=tuple(clients[:_MAX_CLIENTS]),
        omitted_clients=len(clients[_MAX_CLIENTS:]),
        displaced=_count(last_requests, MAX_CHARTED_SITES, affected_clusters) if displaced else None,
        failures=_failure_causes(_failures(requests, timeline)),
        services=_service_rates(requests, timeline, real_rates),
    )


def _site(request: SampledRequest) -> str:
    return request.clusters[0][:_MAX_NAME_LENGTH] if request.clusters else ""


def _busiest_sites(requests: Iterable[SampledRequest], limit: int, preferred: Collection[str]) -> list[str]:
    counts = Counter(_site(request) for request in requests if request.ok and _site(request))
    return sorted(counts, key=lambda site: (site not in preferred, -counts[site], site))[:limit]


def _count(requests: Sequence[SampledRequest], max_sites: int, preferred: Collection[str] = ()) -> Served:
    return _count_at_sites(requests, _busiest_sites(requests, max_sites, preferred))


def _count_at_sites(requests: Sequence[SampledRequest], sites: Iterable[str]) -> Served:
    counts = Counter(_site(request) for request in requests if request.ok)
    failed = len(requests) - counts.total()
    unknown = counts.pop("", 0)
    named = {site: counts.pop(site) for site in sites if site in counts}
    return Served(sites=named, other=counts.total(), unknown=unknown, failed=failed)


def _snapshots(
    requests: Sequence[SampledRequest], timeline: DrillTimeline
) -> dict[Period, list[SampledRequest]]:
    """Return one client's last requests in each period."""
    snapshots = {}
    for period, (start, end) in timeline.bounds().items():
        # An earlier phase moves only a part of the traffic, and an abort can follow the move within seconds.
        since = max(timeline.phases_at[-1], timeline.moved_at) if period == "during" else start
        if sent := [request for request in requests if since <= request.at < end]:
            snapshots[period] = [request for request in sent if request.at >= end - SNAPSHOT_S] or sent[-1:]
    return snapshots


def _changed_sites(client: ClientSites) -> bool:
    return len({frozenset(served.sites) for served in client.periods.values()}) > 1


def _failures(requests: Iterable[SampledRequest], timeline: DrillTimeline) -> list[SampledRequest]:
    if not timeline.phases_at:
        return []
    return [request for request in requests if not request.ok and request.at >= timeline.phases_at[0]]


def _failure_causes(failures: Iterable[SampledRequest]) -> tuple[FailureCause, ...]:
    counts = Counter((request.error[:_MAX_NAME_LENGTH], _site(request)) for request in failures)
    return tuple(
        FailureCause(error=error, site=site, count=count)
        for (error, site), count in counts.most_common(_MAX_FAILURE_CAUSES)
    )


def _intervals(
    requests: Sequence[SampledRequest], timeline: DrillTimeline, affected_clusters: Collection[str]
) -> tuple[ServedInterval, ...]:
    if not requests:
        return ()
    started_at = timeline.started_at
    end = max(timeline.ended_at, *(request.at for request in requests), started_at + 0.001)
    width_s = max(1.0, (end - started_at) / _MAX_CHART_INTERVALS)
    marks = (*timeline.phases_at, timeline.fault_ended_at)
    starts: list[float] = []
    for begin, until in pairwise(sorted({started_at, end, *(at for at in marks if started_at < at < end)})):
        parts = max(1, int((until - begin) / width_s))
        starts += (begin + (until - begin) * part / parts for part in range(parts))
    columns: list[list[SampledRequest]] = [[] for _ in starts]
    for request in requests:
        columns[bisect_right(starts, request.at) - 1].append(request)
    sites = _busiest_sites(requests, MAX_CHARTED_SITES, affected_clusters)
    return tuple(
        ServedInterval(
            start_s=round(begin - started_at, 3),
            end_s=round(until - started_at, 3),
            served=_count_at_sites(column, sites),
        )
        for (begin, until), column in zip(pairwise([*starts, end]), columns, strict=True)
    )


def _service_rates(
    requests: Sequence[SampledRequest],
    timeline: DrillTimeline,
    real_rates: Mapping[ServiceName, RatesByPeriod],
) -> tuple[ServiceRates, ...]:
    def importance(service: str) -> tuple[float, float]:
        during = real_rates[service].get("during", RequestRate(0.0, 0.0))
        return during.errors_per_s, during.requests_per_s

    rows = []
    bounds = timeline.bounds()
    for service in sorted(sorted(real_rates), key=importance, reverse=True)[:_MAX_SERVICES]:
        own_requests = samples_of_services(requests, [service])
        drill = {}
        for period, (start, end) in bounds.items():
            if sent := [request for request in own_requests if start <= request.at < end]:
                failed = sum(not request.ok for request in sent)
                drill[period] = RequestRate(len(sent) / (end - start), failed / (end - start))
        real = {period: rate for period, rate in real_rates[service].items() if period in bounds}
        rows.append(ServiceRates(service=service, real=real, drill=drill))
    return tuple(rows)
