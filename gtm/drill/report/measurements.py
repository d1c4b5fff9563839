# SPDX-License-Identifier: Apache-2.0
"""Computes failure counts, failover times and traffic shares from request samples.

Times are seconds on one monotonic clock.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import accumulate, pairwise
from math import sqrt
from typing import Literal

import msgspec

from gtm.model.ids import MonotonicTime, Percent, RequestCount
from gtm.model.route_key import RouteKey

SampleKind = Literal["call", "visit", "probe", "dns"]
SLOW_MS = 1000.0
SERVED_KINDS = frozenset({"call", "visit"})
"""Sample kinds for in-cluster callers and for clients routed by DNS."""
SYSTEM_RESOLVER = "system resolver"
"""The source in the label of the client that uses this machine's resolver."""
UNKNOWN_SERVICE = ""
"""Stands for the service of a probe whose name gtm does not steer, such as a CNAME or a CDN."""
MIN_SAMPLES = 20
"""The minimum sample size for estimating a share."""
MAX_INTERVALS = 3600
"""A longer drill is charted in intervals of more than a second."""
_Z_SCORE_99 = 2.6
"""The z-score of a 99 % confidence interval."""
_MIN_ABSENT_REQUESTS = 3.0
"""A site counts as left only after it has missed this many requests that it would usually have served."""
_LOOKAHEAD_S = 10.0


class SampledRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One request or DNS query. `label` is `service from source`, or a probe's name.

    `clusters` served the request or appear in the DNS answer. `answered` is false if no response arrived.
    """

    at: MonotonicTime
    """The monotonic time of the request, in seconds."""
    kind: SampleKind
    """`call` (in-cluster caller), `visit` (client routed by DNS), `probe` or `dns`."""
    label: str
    ok: bool
    answered: bool = True
    took_ms: float = 0.0
    clusters: tuple[str, ...] = ()
    error: str = ""
    """The status or error class of a failure, such as `HTTP 503` or `timeout`."""
    name_server: str = ""
    """The address of the name server that a `dns` sample asked, if it is known."""
    service: str = UNKNOWN_SERVICE
    source: str = ""
    """The source, or the probe's name if the service is unknown."""
    status: int = 0
    """The HTTP status that a probe's client received, or 0."""


def stored_client(label: str, service: str, source: str) -> tuple[str, str]:
    """Return the service and source of a sample or a report's row. Up to 0.7, only the label is stored."""
    if source:
        return service, source
    # A probe's name is free text, so it may contain ` from ` too.
    key = RouteKey.parse(label)
    is_source = key.source == SYSTEM_RESOLVER or key.source.startswith(("clients:", "cluster:"))
    return key if is_source and "/" in key.service else (UNKNOWN_SERVICE, label)


def service_and_source(sample: SampledRequest) -> tuple[str, str]:
    """Return who sent a sample. If the service is unknown, the source is the probe's name."""
    return stored_client(sample.label, sample.service, sample.source)


class Counts(msgspec.Struct, frozen=True, kw_only=True):
    """Request counts. `lost` got no response, `failed` a bad one, and `slow` a good one after over 1 s."""

    total: RequestCount = 0
    lost: RequestCount = 0
    failed: RequestCount = 0
    slow: RequestCount = 0

    @property
    def failed_share(self) -> float:
        """The fraction of requests that were lost or failed."""
        return (self.lost + self.failed) / self.total if self.total else 0.0


class GatewayCounts(msgspec.Struct, frozen=True, kw_only=True):
    """A gateway's own counts of all requests and of 5xx responses."""

    total: int = 0
    failed: int = 0


class Second(msgspec.Struct, frozen=True, kw_only=True):
    """About one second of the drill, within one phase. It begins at `start_s`, which `at_s` rounds down.

    `on_target` is the percentage of requests that the target clusters served. It is None if no request
    shows which cluster served it.
    """

    at_s: int
    total: RequestCount
    """The number of requests in the interval."""
    failed: RequestCount
    """The number of requests that were lost or failed."""
    on_target: Percent | None
    start_s: float | None = None

    @property
    def offset_s(self) -> float:
        """Seconds from the start of the drill. Older reports have only whole seconds."""
        return self.at_s if self.start_s is None else self.start_s


def count_requests(samples: Iterable[SampledRequest]) -> Counts:
    """Count the requests, excluding DNS queries."""
    requests = [sample for sample in samples if sample.kind != "dns"]
    return Counts(
        total=len(requests),
        lost=sum(not request.answered for request in requests),
        failed=sum(request.answered and not request.ok for request in requests),
        slow=sum(request.ok and request.took_ms > SLOW_MS for request in requests),
    )


def moved_after(
    samples: Sequence[SampledRequest],
    fault_at: float,
    affected_clusters: Collection[str],
    moved_fraction: float,
    sample_kinds: Collection[str] = SERVED_KINDS,
) -> float | None:
    """Return the seconds from the fault until `moved_fraction` of the clusters' traffic was served elsewhere.

    Return None if that never happened, the clusters had no traffic, or there are too few samples.
    """
    served = sorted(
        (sample for sample in samples if sample.kind in sample_kinds and sample.clusters),
        key=lambda sample: sample.at,
    )
    before = [sample for sample in served if sample.at < fault_at]
    after = [sample for sample in served if sample.at >= fault_at]
    usual_share = _fraction_served_by(before, affected_clusters)
    if len(before) < MIN_SAMPLES or len(after) < MIN_SAMPLES or not usual_share:
        return None
    observations = [
        (sample.at - fault_at, _is_served_by(sample, affected_clusters), usual_share) for sample in after
    ]
    return seconds_until_left(observations, moved_fraction, MIN_SAMPLES)


def seconds_until_left(
    observations: Sequence[tuple[float, bool, float]], moved_fraction: float, min_samples: int = 1
) -> float | None:
    """Return the first time from which a site served at most `1 - moved_fraction` of its usual requests.

    Each observation is a request's time, whether the site served it, and the site's usual share of such
    requests. They are in order.
    """
    times = [at for at, _, _ in observations]
    served = [0, *accumulate(int(is_there) for _, is_there, _ in observations)]
    usual = [0.0, *accumulate(share for _, _, share in observations)]
    end = len(observations)
    for index, at in enumerate(times):
        if end - index < min_samples or usual[end] - usual[index] < _MIN_ABSENT_REQUESTS:
            break
        # The next seconds must agree too, or a long hold would average a slow move away.
        soon = min(end, max(bisect_left(times, at + _LOOKAHEAD_S), index + MIN_SAMPLES))
        if all(
            served[until] - served[index] <= (1 - moved_fraction) * (usual[until] - usual[index])
            for until in (soon, end)
        ):
            return round(at, 3)
    return None


def shifted_after(
    samples: Sequence[SampledRequest], fault_at: float, affected_clusters: Collection[str]
) -> float | None:
    """Return the seconds from the fault until 90 % of the requests and of the DNS answers had moved.

    Return None unless both did. Traffic without DNS queries is evaluated by its requests alone.
    """
    kind_groups = (
        [SERVED_KINDS, {"dns"}] if any(sample.kind == "dns" for sample in samples) else [SERVED_KINDS]
    )
    times = [moved_after(samples, fault_at, affected_clusters, 0.9, kinds) for kinds in kind_groups]
    return None if None in times else max(seconds or 0.0 for seconds in times)


def dns_changed_after(
    samples: Iterable[SampledRequest], fault_at: float, affected_clusters: Collection[str]
) -> float | None:
    """Return the seconds from the fault to the first DNS answer after the last that included the clusters.

    Return None if no answer included them, or if the later answers may have omitted them by chance.
    """
    answers = sorted(
        (sample for sample in samples if sample.kind == "dns" and sample.ok), key=lambda sample: sample.at
    )
    old_answer_times = [answer.at for answer in answers if _is_served_by(answer, affected_clusters)]
    new_answer_times = [
        answer.at
        for answer in answers
        if old_answer_times and answer.at > old_answer_times[-1] and answer.at >= fault_at
    ]
    if not new_answer_times:
        return None
    last_old_at = old_answer_times[-1]
    recent = [answer for answer in answers if last_old_at - _LOOKAHEAD_S <= answer.at <= last_old_at]
    share = _fraction_served_by(recent, affected_clusters)
    if len(new_answer_times) * share < _MIN_ABSENT_REQUESTS * (1 - share):
        return None
    return round(new_answer_times[0] - fault_at, 3)


def measured_shares(samples: Iterable[SampledRequest]) -> dict[str, dict[str, float]]:
    """Percent of answered calls by label and cluster."""
    counts: dict[str, Counter[str]] = {}
    for sample in samples:
        if sample.kind == "call" and sample.clusters:
            counts.setdefault(sample.label, Counter())[sample.clusters[0]] += 1
    return {
        label: {
            name: round(100 * call_count / counter.total(), 1) for name, call_count in sorted(counter.items())
        }
        for label, counter in sorted(counts.items())
    }


def answered_call_counts(samples: Iterable[SampledRequest]) -> dict[str, int]:
    """Count the answered calls for each label."""
    counts = Counter(sample.label for sample in samples if sample.kind == "call" and sample.clusters)
    return dict(sorted(counts.items()))


def forecast_error(
    samples: Iterable[SampledRequest], forecast_percents_by_source: Mapping[str, Mapping[str, int]]
) -> float | None:
    """Return the largest gap in points between a cluster's measured and forecast share of all calls.

    The 99 % sampling error is subtracted. Return None with fewer than 100 usable calls.
    """
    counted = [
        sample
        for sample in samples
        if sample.kind == "call" and sample.clusters and sample.label in forecast_percents_by_source
    ]
    if len(counted) < 5 * MIN_SAMPLES:
        return None
    measured = Counter(sample.clusters[0] for sample in counted)
    expected: dict[str, float] = dict.fromkeys(measured, 0.0)
    variance: dict[str, float] = dict.fromkeys(measured, 0.0)
    for label, call_count in Counter(sample.label for sample in counted).items():
        for cluster, percent in forecast_percents_by_source[label].items():
            fraction = percent / 100
            expected[cluster] = expected.get(cluster, 0.0) + fraction * call_count
            variance[cluster] = variance.get(cluster, 0.0) + fraction * (1 - fraction) * call_count
    worst = max(
        abs(measured[name] - expected[name]) - _Z_SCORE_99 * sqrt(variance[name]) for name in expected
    )
    return round(100 * max(worst, 0.0) / len(counted), 2)


def by_second(
    samples: Iterable[SampledRequest],
    started_at: float,
    affected_clusters: Collection[str],
    phase_start_offsets_s: Iterable[float] = (),
    affected_services: Collection[str] = (),
) -> tuple[Second, ...]:
    """Aggregate the requests for charts.

    No interval spans one of `phase_start_offsets_s` (seconds after `started_at`).

    If `affected_services` are given, `on_target` covers only their requests.
    """
    requests = sorted(
        (sample for sample in samples if sample.kind != "dns" and sample.at >= started_at),
        key=lambda sample: sample.at,
    )
    if not requests:
        return ()
    times = [round(request.at - started_at, 6) for request in requests]
    end = times[-1] + 0.001
    width = max(1.0, end / MAX_INTERVALS)
    edges = []
    for begin, until in pairwise(sorted({0.0, end, *(at for at in phase_start_offsets_s if at < end)})):
        # Equal parts leave no short remainder, whose few requests would give an extreme share.
        interval_count = max(1, int((until - begin) / width))
        edges += [
            round(begin + (until - begin) * index / interval_count, 3) for index in range(interval_count)
        ]
    intervals = []
    for begin, until in pairwise([*edges, end]):
        interval_requests = requests[bisect_left(times, begin) : bisect_left(times, until)]
        if not interval_requests:
            continue
        served_requests = [
            sample for sample in samples_of_services(interval_requests, affected_services) if sample.clusters
        ]
        on_target = _fraction_served_by(served_requests, affected_clusters)
        intervals.append(
            Second(
                at_s=int(begin),
                start_s=begin,
                total=len(interval_requests),
                failed=sum(not request.ok for request in interval_requests),
                on_target=round(100 * on_target, 1) if served_requests else None,
            )
        )
    return tuple(intervals)


def samples_of_services(
    samples: Iterable[SampledRequest], service_filter: Collection[str]
) -> list[SampledRequest]:
    """Return the samples of these services, or all samples if no service is given."""
    return [
        sample for sample in samples if not service_filter or service_and_source(sample)[0] in service_filter
    ]


def _fraction_served_by(samples: Sequence[SampledRequest], affected_clusters: Collection[str]) -> float:
    return (
        sum(_is_served_by(sample, affected_clusters) for sample in samples) / len(samples) if samples else 0.0
    )


def _is_served_by(sample: SampledRequest, affected_clusters: Collection[str]) -> bool:
    return any(name in affected_clusters for name in sample.clusters)


def counter_increases(
    counts_before: dict[str, GatewayCounts], counts_after: dict[str, GatewayCounts]
) -> dict[str, GatewayCounts]:
    """Return each gateway's counter increase. A restarted gateway counts from zero."""
    increases = {}
    for name, old in counts_before.items():
        new = counts_after.get(name)
        if new is not None:
            old = old if old.total <= new.total else GatewayCounts()
            increases[name] = GatewayCounts(total=new.total - old.total, failed=new.failed - old.failed)
    return increases
