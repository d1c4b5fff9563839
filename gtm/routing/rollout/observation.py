# SPDX-License-Identifier: Apache-2.0
"""Reads from the signals and the plan how a rollout's two versions are doing."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from msgspec import UNSET
from msgspec.structs import replace

from gtm.model.ids import ServiceKey
from gtm.model.plan import ServicePlan, Source, SourceKind, SubsetSplit
from gtm.model.reason import Reason
from gtm.model.rollout import RequestSample, RolloutRecord
from gtm.model.signals import UNANSWERED_BUCKET, Signal, add_signals
from gtm.model.world import World
from gtm.routing.rollout.checks import Regression, add_samples, add_samples_in_proportion, find_regression

SIGNAL_DELAY_S = 15.0
"""How far a signal may lag behind the traffic."""
_REPORT_INTERVAL_S = 5.0
_NEARLY_ALL = 0.9
"""An outage that fails this share of both versions' requests would hide any fault of the new version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VersionComparison:
    """The two versions' requests in one cluster, or in the whole wave if `cluster_name_or_empty` is empty."""

    cluster_name_or_empty: str
    new_version_sample: RequestSample
    old_version_sample: RequestSample
    regression: Regression | None


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutObservation:
    """The state of the current step."""

    wave_comparison: VersionComparison
    cluster_comparisons: tuple[VersionComparison, ...]
    old_samples_by_cluster: dict[str, RequestSample]
    new_version_rps: float
    new_version_unavailable_reason: str
    """Why the new version cannot take the step's traffic, or empty."""
    missing_data_reason: str
    """Why there is no data to compare, or empty."""
    wave_serving_clusters: Sequence[str] = ()


class _VersionSamples:
    """Both versions' requests, by cluster."""

    def __init__(
        self, record: RolloutRecord, new_signals: Mapping[str, Signal], old_signals: Mapping[str, Signal]
    ) -> None:
        self._limits = record.limits
        ignored = _ignored_statuses(record)
        self.new = {name: _sample(signal, ignored) for name, signal in new_signals.items()}
        old = {name: _sample(signal, ignored) for name, signal in old_signals.items()}
        # Where the old version gets no traffic any more, its last requests remain the baseline.
        self._live_baselines = {
            name: sample for name, sample in old.items() if _old_has_traffic(record, name)
        }
        self.baselines = old | record.baselines | self._live_baselines
        self._worst_baselines = self.baselines | {
            name: _without_first_interval(sample, old_signals[name], new_signals[name])
            for name, sample in self._live_baselines.items()
            if name in new_signals
        }

    def compare(self, cluster_name_or_empty: str, cluster_names: Collection[str]) -> VersionComparison:
        baselines, live_baselines, limits = self.baselines, self._live_baselines, self._limits
        baseline_clusters = [name for name in cluster_names if name in baselines] or list(
            live_baselines or baselines
        )
        new_sample = add_samples(self.new[name] for name in cluster_names)
        old_sample = add_samples(baselines[name] for name in baseline_clusters)
        regression = find_regression(new_sample, old_sample, limits)
        if (
            live_baselines
            and not live_baselines.keys() & baseline_clusters
            and not find_regression(new_sample, add_samples(live_baselines.values()), limits)
        ):
            regression = None  # the old version has become just as bad since the baseline was taken
        if regression is not None and not find_regression(
            new_sample, add_samples(self._worst_baselines[name] for name in baseline_clusters), limits
        ):
            regression = None  # the start of a shared failure explains the difference
        if regression is not None and len(cluster_names) > 1 and baseline_clusters == list(cluster_names):
            # A cluster's failure must weigh the same in both samples, although their windows differ.
            same_mix = add_samples_in_proportion(
                [baselines[name] for name in cluster_names],
                [self.new[name].requests for name in cluster_names],
            )
            regression = find_regression(new_sample, same_mix, limits)
        return VersionComparison(
            cluster_name_or_empty=cluster_name_or_empty,
            new_version_sample=new_sample,
            old_version_sample=old_sample,
            regression=regression,
        )


def observe(
    world: World, service: ServiceKey, record: RolloutRecord, plan: ServicePlan
) -> RolloutObservation:
    """Compare the versions in each cluster in which the new one has traffic, and in the wave as a whole."""
    reported_new_signals, old_signals = _signals_by_version(world, service, record)
    new_signals = _comparable_signals(world, record, reported_new_signals, old_signals)
    samples = _VersionSamples(record, new_signals, old_signals)
    serving = _serving_clusters(world, record, plan)
    wave_signals = {name: new_signals[name] for name in serving if name in new_signals}
    wave_comparison = samples.compare("", wave_signals)
    is_reported = any(name in reported_new_signals for name in serving)
    both_hang = all(
        _have_few_successes(signals.values(), _ignored_statuses(record))
        for signals in (old_signals, wave_signals)
    )
    return RolloutObservation(
        wave_comparison=wave_comparison,
        cluster_comparisons=tuple(samples.compare(name, [name]) for name in samples.new),
        wave_serving_clusters=serving,
        old_samples_by_cluster=dict(sorted(samples.baselines.items())),
        new_version_rps=sum(signal.requests_per_second for signal in wave_signals.values()),
        new_version_unavailable_reason=next(_unavailable_reasons(world, record, plan), ""),
        missing_data_reason=_missing_data_reason(world, record, serving, wave_comparison, is_reported)
        or _hidden_faults_reason(record, wave_comparison.new_version_sample, both_hang=both_hang),
    )


def _ignored_statuses(record: RolloutRecord) -> frozenset[int]:
    return frozenset(() if record.limits.ignore_statuses is UNSET else record.limits.ignore_statuses)


def _signals_by_version(
    world: World, service: ServiceKey, record: RolloutRecord
) -> tuple[Mapping[str, Signal], Mapping[str, Signal]]:
    """Return the signals of the new and the old version, by cluster."""
    signals = world.current_signals(service)

    def select(subset: str, clusters: Collection[str]) -> dict[str, Signal]:
        if subset:
            selected = {
                name: signal.subsets[subset] for name, signal in signals.items() if subset in signal.subsets
            }
        else:
            selected = {name: signal for name, signal in signals.items() if name in clusters}
        return {name: signal for name, signal in selected.items() if signal.attempts}

    return select(record.new_subset, record.new_clusters), select(record.old_subset, record.old_clusters)


def _comparable_signals(
    world: World, record: RolloutRecord, new: Mapping[str, Signal], old: Mapping[str, Signal]
) -> Mapping[str, Signal]:
    """Return the new version's signals, without those that may hold an earlier failure."""
    if (ended := record.previous_run_ended_at) is not None:
        # A window that reaches back into a failed run still holds that run's errors.
        new = {
            name: signal
            for name, signal in new.items()
            if world.clock - signal.window_s - SIGNAL_DELAY_S > ended
        }
    return {
        name: signal
        for name, signal in new.items()
        if not any(
            _reaches_before_recovery(signal, old_signal)
            for old_cluster, old_signal in old.items()
            if old_cluster == name or not record.moves_subsets
        )
    }


def _reaches_before_recovery(new_version_signal: Signal, old_version_signal: Signal) -> bool:
    """Return whether only the new version's window still covers a failure that both versions may have had.

    A window restarts when a failure ends, and the version with more requests sees the end first.
    """
    return old_version_signal.after_recovery and new_version_signal.window_s > old_version_signal.window_s


def _without_first_interval(old_sample: RequestSample, old: Signal, new: Signal) -> RequestSample:
    """Assume that the old version had no failures in an interval that the new version's window lacks.

    A window that restarts at a shared failure still has the good requests of its first interval.
    """
    shared_s = max(new.window_s, old.window_s - _REPORT_INTERVAL_S)
    failures = old_sample.errors + (old_sample.client_errors or 0)
    requests = max(
        1, failures, old_sample.abandoned or 0, round(old_sample.requests * shared_s / old.window_s)
    )
    return replace(old_sample, requests=min(requests, old_sample.requests))


def _sample(signal: Signal, ignore_statuses: Collection[int]) -> RequestSample:
    """Return a signal's requests. A response with an ignored status counts as a success without latency."""
    statuses = {status: count for status, count in signal.statuses.items() if status not in ignore_statuses}
    ignored_errors = sum(
        signal.statuses[status] for status in signal.statuses.keys() - statuses if status >= 500
    )
    return RequestSample(
        requests=signal.attempts,
        errors=max(0, signal.errors - ignored_errors),
        latency=signal.without_failed_latency().latency,
        client_errors=replace(signal, statuses=statuses).client_errors if signal.by_outcome else None,
        abandoned=signal.abandoned,
        abandoned_together=signal.abandoned_together,
    )


def _old_has_traffic(record: RolloutRecord, cluster: str) -> bool:
    return (record.weight_in(cluster) if record.moves_subsets else record.weight) < 100


def _calling_clusters(world: World, record: RolloutRecord) -> list[str]:
    """Return the current wave's clusters that have gateways of gtm's, which alone can split traffic."""
    return [
        name
        for name in record.waves[record.wave].clusters
        if name in world.profiles and not all(gateway.is_foreign for gateway in world.profiles[name].gateways)
    ]


def _serving_clusters(world: World, record: RolloutRecord, plan: ServicePlan) -> list[str]:
    """Return the clusters that serve the current wave's requests to the new version."""
    if not record.moves_subsets:
        return list(record.new_clusters)
    routes = (plan.route(Source(SourceKind.CLUSTER, name)) for name in _calling_clusters(world, record))
    return sorted({target.cluster for route in routes if route is not None for target in route.targets})


def _unavailable_reasons(world: World, record: RolloutRecord, plan: ServicePlan) -> Iterator[str]:
    """Yield the reasons why the new version cannot take the current step's traffic."""
    if not record.moves_subsets:
        in_rotation = set[str]().union(*(route.in_rotation for route in plan.routes if not route.outcome))
        yield from (f"{name} is out of rotation" for name in record.new_clusters if name not in in_rotation)
        return
    weights = plan.subset_split.weights if isinstance(plan.subset_split, SubsetSplit) else {}
    for name in _calling_clusters(world, record):
        route = plan.route(Source(SourceKind.CLUSTER, name))
        if route is None:
            continue
        # A policy is not a temporary failure, so there is nothing to wait for.
        forbidden = {entry.cluster for entry in route.excluded if entry.because.reason is Reason.FORBIDDEN}
        if forbidden and forbidden >= plan.clusters.keys():
            continue
        if name in plan.clusters and (route.outcome or name not in route.in_rotation | forbidden):
            yield f"{name} is out of rotation"
        elif not weights.get(name):
            yield f"subset {record.new_subset} has no healthy endpoint for the callers in {name}"


def _missing_data_reason(
    world: World,
    record: RolloutRecord,
    wave_serving_clusters: Collection[str],
    wave_comparison: VersionComparison,
    is_new_version_reported: bool,
) -> str:
    silent = [name for name in wave_serving_clusters if name not in world.heartbeats]
    if silent:
        return f"no data from {', '.join(silent)}: no agent heartbeat"
    if not is_new_version_reported:
        return f"no requests to {record.new_version} are reported"
    if not wave_comparison.new_version_sample.requests:
        return (
            f"the sample of {record.new_version} may still hold an earlier failure, so gtm awaits a new one"
        )
    if not wave_comparison.old_version_sample.requests:
        return f"no requests to {record.old_version} are reported to compare with"
    return ""


def _hidden_faults_reason(record: RolloutRecord, new_sample: RequestSample, *, both_hang: bool) -> str:
    """Return why too few requests succeed to show a fault of the new version, or an empty string.

    A failed check has already ended the rollout if the old version is clearly better.
    """
    new, old, client_errors = record.new_version, record.old_version, new_sample.client_errors or 0
    if not both_hang and new_sample.errors + client_errors < _NEARLY_ALL * new_sample.requests:
        return ""
    if 2 * client_errors > new_sample.requests:
        return (
            f"nearly all requests to {new} get a 4xx or fail, and {old} is no better. "
            "If that is normal, list the statuses in checks.ignoreStatuses and start again"
        )
    return f"nearly all requests to {new} fail or hang, and {old} is no better"


def _have_few_successes(signals: Iterable[Signal], ignored_statuses: Collection[int]) -> bool:
    """Return whether nearly all attempts have failed or still wait. Only gateways count the waiting ones."""
    total = add_signals(signals)
    ignored_count = sum(count for status, count in total.statuses.items() if status in ignored_statuses)
    successes = sum(total.latency[:UNANSWERED_BUCKET]) + total.answered_late + ignored_count
    return total.by_outcome and successes <= (1 - _NEARLY_ALL) * total.attempts
