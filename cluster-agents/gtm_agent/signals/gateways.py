# SPDX-License-Identifier: Apache-2.0
"""Combines the gateways' reports into the current signal of each service. Callers pass in the time.

If one connected gateway sends no load reports, there is no signal, because the others see only part of the
traffic.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from gtm.model.document.gray_failure import DEFAULT_GRAY_FAILURE, GrayFailurePart
from gtm.model.ids import ServiceKey
from gtm.model.signals import Signal
from gtm.xds.server.load_reports import INTERVAL_S, GatewayLoad, LocalAttemptCounts
from gtm_agent.signals._calls import CallWindows
from gtm_agent.signals._responses import ResponseWindows
from gtm_agent.signals.hangs import HangDetector
from gtm_agent.signals.window import AttemptSample, SignalWindow

STALE_S = 3 * INTERVAL_S
"""Without any report for this long, there is no data."""


class GatewaySignals:
    """Each Envoy reports at its own time. An interval ends when all that reported in the previous one have
    reported again, or when one reports twice.
    """

    def __init__(self, settings: Mapping[ServiceKey, GrayFailurePart] | None = None) -> None:
        self._settings = {} if settings is None else settings
        self.signals: Mapping[ServiceKey, Signal] = {}
        """Replaced by a new object at the end of each interval."""
        self.calls = CallWindows()
        self.responses = ResponseWindows()
        self._windows: dict[tuple[ServiceKey, str], SignalWindow] = {}
        self._hang_detectors = defaultdict[ServiceKey, HangDetector](HangDetector)
        self._load_by_node: dict[str, GatewayLoad] = {}
        self._expected_nodes: frozenset[str] = frozenset()
        self._last_report_at_s = -math.inf

    def record(
        self, node_id: str, load: GatewayLoad, now_s: float, connected_nodes: Collection[str] = ()
    ) -> None:
        """Record one Envoy's report at the monotonic time `now_s`.

        The first interval waits for the `connected_nodes`. If they are unknown, it waits for a repeat.
        """
        self.expire(now_s)
        self._last_report_at_s = now_s
        if node_id in self._load_by_node:
            self._end_interval()
        self._load_by_node[node_id] = load
        expected_nodes = self._expected_nodes or frozenset(connected_nodes)
        if expected_nodes and expected_nodes <= self._load_by_node.keys():
            self._end_interval()

    def expire(self, now_s: float) -> None:
        """Forget everything if the gateways have stopped reporting."""
        if now_s - self._last_report_at_s > STALE_S:
            self.clear()

    def clear(self) -> None:
        if self._load_by_node or self._expected_nodes:
            self.signals = {}
            self.calls = CallWindows()
            self.responses.clear()
            self._windows = {}
            self._hang_detectors.clear()
            self._load_by_node = {}
            self._expected_nodes = frozenset()

    def _settings_of(self, service: ServiceKey, subset: str) -> GrayFailurePart:
        """A subset's sample serves rollouts, which have their own limits."""
        return DEFAULT_GRAY_FAILURE if subset else self._settings.get(service, DEFAULT_GRAY_FAILURE)

    def _end_interval(self) -> None:
        samples = defaultdict[tuple[ServiceKey, str], AttemptSample](AttemptSample)
        reports = defaultdict[ServiceKey, list[LocalAttemptCounts]](list)
        for load in self._load_by_node.values():
            for counts in load.attempts:
                reports[counts.service].append(counts)
                for subset in {"", counts.subset}:
                    samples[counts.service, subset].add_counts(
                        counts, self._settings_of(counts.service, subset).failing_4xx
                    )
        longest_s = max(load.attempts_interval_s for load in self._load_by_node.values())
        # A frozen Envoy reports a long interval, which would dilute the rates of the others.
        interval_s = min(longest_s, STALE_S) or INTERVAL_S
        self.calls.add(self._load_by_node.values(), interval_s)
        self.responses.add(self._load_by_node.values(), interval_s, self._last_report_at_s)
        self._expected_nodes = frozenset(self._load_by_node)
        self._load_by_node = {}
        self._add_to_windows(samples, interval_s)
        for service in reports.keys() | self._hang_detectors.keys():
            self._hang_detectors[service].add(reports[service])
            if self._hang_detectors[service].is_idle:
                del self._hang_detectors[service]
        by_service = defaultdict[ServiceKey, dict[str, Signal]](dict)
        for series in sorted(self._windows):
            if signal := self._windows[series].signal():
                if signal.unanswered:
                    signal = replace(signal, wait_cause=self._hang_detectors[series[0]].cause)
                by_service[series[0]][series[1]] = signal
            else:
                del self._windows[series]
        self.signals = {
            service: replace(by_subset.pop(""), subsets=by_subset)
            for service, by_subset in by_service.items()
            if "" in by_subset
        }

    def _add_to_windows(
        self, samples: defaultdict[tuple[ServiceKey, str], AttemptSample], interval_s: float
    ) -> None:
        subset_windows = defaultdict[ServiceKey, list[SignalWindow]](list)
        for series in sorted(samples.keys() | self._windows.keys()):
            service, subset = series
            settings, window = self._settings_of(service, subset), self._windows.get(series)
            if window is None or window.settings.failure_statuses != settings.failure_statuses:
                window = self._windows[series] = SignalWindow(is_subset=bool(subset))
            window.settings = settings
            window.add(samples[series], interval_s)
            if subset:
                subset_windows[service].append(window)
        for windows in subset_windows.values():
            _drop_shared_failure(windows)


def _drop_shared_failure(subset_windows: Collection[SignalWindow]) -> None:
    """Restart all subsets' windows at one subset's recovery, once that subset no longer reports it.

    A rollout ignores a canary's longer window only while the old version reports a recovery. A quiet canary
    would then be blamed for a failure that both versions had.
    """
    lengths = [length for window in subset_windows if (length := window.intervals_since_recovery)]
    if lengths:
        for window in subset_windows:
            window.keep_last(min(lengths))
