# SPDX-License-Identifier: Apache-2.0
"""Aggregates the gateways' load reports into the cluster's demand by service and source.

Rates are smoothed and summed, and written when they change enough. A silent gateway does not count as idle:
its last rates apply until it is removed from the configuration. Callers pass in the time.

Clients also get a recent rate, which falls as fast as it rises. When DNS moves clients, the sum of those
rates over all clusters stays the same.
"""

import math
from collections.abc import Iterable, Mapping, Sequence

from gtm.model.errors import RecordError
from gtm.model.ids import ServiceKey
from gtm.model.plan import Source, SourceKind
from gtm.model.report import LoadReport, ServiceLoad
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad
from gtm_agent.gateways.replica_set import gateway_of
from gtm_agent.reporting.etcd_writer import ReportPublisher

RISE_TIME_CONSTANT_S = 30.0
FALL_TIME_CONSTANT_S = 300.0
MIN_RELATIVE_CHANGE = 0.1
REPORT_INTERVAL_S = 30.0
SHARD_SIZE = 100
_NOISE = 0.1
_DIGITS = 3
_STANDARD_ERRORS = 3
_CLIENTS = f"{SourceKind.CLIENTS.value}:"

DemandKey = tuple[ServiceKey, str]
"""A service and a traffic source (the cluster or a client locality) in string form."""
RatesByServiceAndSource = Mapping[DemandKey, float]


def smooth_rate(previous_rate: float | None, sampled_rate: float, elapsed_s: float) -> float:
    """Smooth a rate exponentially, with a time constant of 30 s when rising and 300 s when falling.

    The first sample is unchanged, and a noisy rate stays near its peaks. The result does not depend on how a
    constant sample's interval is split.
    """
    if previous_rate is None:
        return sampled_rate
    constant_s = RISE_TIME_CONSTANT_S if sampled_rate > previous_rate else FALL_TIME_CONSTANT_S
    return previous_rate + (sampled_rate - previous_rate) * -math.expm1(-max(0.0, elapsed_s) / constant_s)


def rates_by_source(load: GatewayLoad, source_of_unlocated_traffic: str) -> RatesByServiceAndSource:
    """Split a report into rates by client locality. The rest goes to `source_of_unlocated_traffic`."""
    rates = {
        (service, str(Source(SourceKind.CLIENTS, locality))): rate
        for (service, locality), rate in load.public_rps_by_locality.items()
    }
    public: dict[ServiceKey, float] = {}
    for (service, _), rate in rates.items():
        public[service] = public.get(service, 0.0) + rate
    for service, rate in load.total_rps_by_service.items():
        rates[service, source_of_unlocated_traffic] = max(0.0, rate - public.get(service, 0.0))
    return rates


def update_rates(
    previous_rates: RatesByServiceAndSource | None, sampled_rates: RatesByServiceAndSource, interval_s: float
) -> RatesByServiceAndSource:
    """Return a gateway's rates after a report, without withdrawn rows. The first has no `previous_rates`.

    A row that appears later starts at zero, because its first interval may be a burst.
    """
    return {
        row: smooth_rate(None if previous_rates is None else previous_rates.get(row, 0.0), rate, interval_s)
        for row, rate in sampled_rates.items()
    }


def _update_recent_rates(
    previous_rates: RatesByServiceAndSource | None, sampled_rates: RatesByServiceAndSource, interval_s: float
) -> RatesByServiceAndSource:
    """Return a gateway's recent client rates after a report. They start as those of `update_rates` do."""
    client_rates = {row: rate for row, rate in sampled_rates.items() if row[1].startswith(_CLIENTS)}
    if previous_rates is None:
        return client_rates
    weight = -math.expm1(-max(0.0, interval_s) / RISE_TIME_CONSTANT_S)
    return {
        row: (1 - weight) * previous_rates.get(row, 0.0) + weight * rate for row, rate in client_rates.items()
    }


def _significant_change(rate: float) -> float:
    """Return how far a recent rate must move to be written early: 10 %, and more than chance explains."""
    standard_error = math.sqrt(rate / (2 * RISE_TIME_CONSTANT_S))
    return max(_NOISE, MIN_RELATIVE_CHANGE * rate, _STANDARD_ERRORS * standard_error)


def sum_rates(
    gateway_rates: Iterable[RatesByServiceAndSource], minimum_rates: RatesByServiceAndSource
) -> dict[DemandKey, float]:
    """Sum the gateways' rates, with `minimum_rates` as a floor. Omit rates that round to zero."""
    sums: dict[DemandKey, float] = {}
    for rates in gateway_rates:
        for key, rate in rates.items():
            sums[key] = sums.get(key, 0.0) + rate
    for key, rate in minimum_rates.items():
        sums[key] = max(rate, sums.get(key, 0.0))
    rounded = {row: round(rate, _DIGITS) for row, rate in sums.items()}
    return {row: rounded[row] for row in sorted(rounded) if rounded[row] > 0}


def rates_changed(reported_rates: RatesByServiceAndSource, current_rates: RatesByServiceAndSource) -> bool:
    """Return whether a rate differs from the reported rate by over 10% and 0.1 requests/s."""
    return any(
        abs(current_rates.get(row, 0.0) - reported_rates.get(row, 0.0))
        > max(_NOISE, MIN_RELATIVE_CHANGE * reported_rates.get(row, 0.0))
        for row in current_rates.keys() | reported_rates.keys()
    )


def with_changed_shards(
    reported_rates: RatesByServiceAndSource, current_rates: RatesByServiceAndSource
) -> RatesByServiceAndSource:
    """Update the shards of `reported_rates` that have a changed rate.

    The others need not be written again.
    """
    updated = dict(reported_rates)
    demand_keys = list(reported_rates)
    for start in range(0, len(demand_keys), SHARD_SIZE):
        old = {row: reported_rates[row] for row in demand_keys[start : start + SHARD_SIZE]}
        new = {row: current_rates.get(row, rate) for row, rate in old.items()}
        if rates_changed(old, new):
            updated |= new
    return updated


def _removed_and_added(
    reported_rates: RatesByServiceAndSource, current_rates: RatesByServiceAndSource
) -> tuple[RatesByServiceAndSource, RatesByServiceAndSource]:
    """Return the rows that have left and those that are new. Either shifts the rows of all later shards."""
    removed = {row: reported_rates[row] for row in reported_rates.keys() - current_rates.keys()}
    added = {row: current_rates[row] for row in current_rates.keys() - reported_rates.keys()}
    return removed, added


def shard_load_reports(
    rates: RatesByServiceAndSource, recent_rates: RatesByServiceAndSource | None = None
) -> dict[str, LoadReport]:
    """Split the rates into ordered load reports of 100 rows, keyed by shard name."""
    lower_rates = {row: rate for row, rate in (recent_rates or {}).items() if rate < rates.get(row, 0.0)}
    loads = [
        ServiceLoad(
            service=str(service),
            source=source,
            requests_per_second=rate,
            recent_requests_per_second=lower_rates.get((service, source)),
        )
        for (service, source), rate in rates.items()
    ]
    starts = range(0, len(loads), SHARD_SIZE)
    return {
        str(shard): LoadReport(loads=tuple(loads[start : start + SHARD_SIZE]))
        for shard, start in enumerate(starts)
    }


class LoadTracker:
    """Tracks the load on a cluster's gateways and publishes it after `open`.

    Public requests are attributed to the client's locality. All other requests, including those of unknown
    locality, are attributed to the cluster, because they are served where they arrive.
    """

    def __init__(self, cluster: str, gateway_names: Sequence[str]) -> None:
        self._cluster = cluster
        self._gateways = frozenset(gateway_names)
        self._cluster_source = str(Source(SourceKind.CLUSTER, cluster))
        self._rates_by_node: dict[str, RatesByServiceAndSource] = {}
        self._recent_rates_by_node: dict[str, RatesByServiceAndSource] = {}
        self._previous_run_rates: RatesByServiceAndSource = {}
        self._reported_rates: RatesByServiceAndSource = {}
        self._reported_recent_rates: RatesByServiceAndSource = {}
        self._reported_at_s = -math.inf
        self._publisher: ReportPublisher | None = None

    def record(self, node_id: str, load: GatewayLoad, now_s: float) -> None:
        """Record one Envoy's load report at the monotonic time `now_s`."""
        previous_rates = self._rates_by_node.get(node_id)
        # Envoy omits idle counters, so a missing row counts as zero until its rate is too small to report.
        sample = {row: 0.0 for row, rate in (previous_rates or {}).items() if round(rate, _DIGITS)}
        sample.update(rates_by_source(load, self._cluster_source))
        interval_s = load.interval_s or INTERVAL_S
        self._rates_by_node[node_id] = update_rates(previous_rates, sample, interval_s)
        self._recent_rates_by_node[node_id] = _update_recent_rates(
            self._recent_rates_by_node.get(node_id), sample, interval_s
        )
        if self._all_gateways_reported():
            self._previous_run_rates = {}
        self._publish(now_s)

    def forget(self, node_id: str) -> None:
        """Forget a removed Envoy, whose callers have moved to other replicas."""
        self._rates_by_node.pop(node_id, None)
        self._recent_rates_by_node.pop(node_id, None)

    def open(self, publisher: ReportPublisher, now_s: float) -> None:
        """Start publishing. The previous run's rates apply until every gateway has reported."""
        self._publisher = publisher
        self._reported_rates = self._read(publisher.stored())
        if not self._all_gateways_reported():
            self._previous_run_rates = self._reported_rates
        self._reported_at_s = -math.inf
        self._publish(now_s)

    def rates(self) -> RatesByServiceAndSource:
        """Return the offered requests per second by service and source."""
        return sum_rates(self._rates_by_node.values(), self._previous_run_rates)

    def _all_gateways_reported(self) -> bool:
        return self._gateways <= {gateway_of(name) for name in self._rates_by_node}

    def _publish(self, now_s: float) -> None:
        rates = self.rates()
        if self._publisher is None:
            return
        is_due = now_s - self._reported_at_s >= REPORT_INTERVAL_S
        recent_rates = self._recent_rates(rates)
        changed_recent_rates = {
            row: rate
            for row, rate in recent_rates.items()
            if abs(rate - self._reported_recent_rates.get(row, rates[row])) > _significant_change(rates[row])
        }
        if not is_due and not changed_recent_rates and not rates_changed(self._reported_rates, rates):
            return
        if is_due or rates_changed(*_removed_and_added(self._reported_rates, rates)):
            self._reported_at_s = now_s
        else:
            rates = with_changed_shards(self._reported_rates, rates)
            recent_rates = {**self._reported_recent_rates, **changed_recent_rates}
        self._write(self._publisher, shard_load_reports(rates, recent_rates))
        self._reported_rates, self._reported_recent_rates = rates, recent_rates

    def _recent_rates(self, rates: RatesByServiceAndSource) -> RatesByServiceAndSource:
        """Return the recent rate of each row of clients in `rates`, including zeros."""
        sums = sum_rates(self._recent_rates_by_node.values(), self._previous_run_rates)
        return {row: sums.get(row, 0.0) for row in rates if row[1].startswith(_CLIENTS)}

    def _write(self, publisher: ReportPublisher, wanted: Mapping[str, LoadReport]) -> None:
        for shard, report in wanted.items():
            publisher.want(keys.load(self._cluster, shard), encode(report))
        for shard in shard_load_reports(self._reported_rates).keys() - wanted.keys():
            publisher.drop(keys.load(self._cluster, shard))

    def _read(self, stored_by_etcd_key: Mapping[str, bytes]) -> RatesByServiceAndSource:
        rates: dict[DemandKey, float] = {}
        for key, value in stored_by_etcd_key.items():
            if not key.startswith(keys.load(self._cluster, "")):
                continue
            try:
                report = decode(key, value)
                if isinstance(report, LoadReport):
                    rates |= {
                        (ServiceKey.parse(row.service), row.source): row.requests_per_second
                        for row in report.loads
                    }
            except RecordError, ValueError:
                continue  # invalid record; the load is measured again
        return dict(sorted(rates.items()))
