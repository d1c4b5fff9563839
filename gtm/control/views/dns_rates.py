# SPDX-License-Identifier: Apache-2.0
"""Turns this process's DNS query counters into rates over time. Pure: the caller passes both clocks."""

from collections import Counter, deque
from collections.abc import Iterable, Mapping

import msgspec

from gtm.control.views.time_series import SeriesStore, TimeSeries

WINDOW_SAMPLES = 6
"""Workers report their counters in batches, so a rate covers several samples."""
MAX_CHARTED_SERIES = 8
_LABELS = ("rcode", "cluster")


class DnsRates(msgspec.Struct, frozen=True, kw_only=True):
    """The metric `queries_per_s` of the responding process."""

    by_rcode: TimeSeries
    """All answered queries, by response code."""
    by_cluster: TimeSeries
    """The steered answers of the 8 clusters that were chosen most often since the process started."""


class DnsRateTable:
    """The history of the query rates."""

    def __init__(self) -> None:
        self._window: deque[tuple[float, dict[str, Counter[str]]]] = deque(maxlen=WINDOW_SAMPLES)
        self._history = SeriesStore(("queries_per_s",), max_total_points=200_000)

    def update(
        self, at_s: float, monotonic_s: float, counters: Iterable[tuple[Mapping[str, str], float]]
    ) -> None:
        """Take one sample of the counters, each with its labels."""
        totals = {label: Counter[str]() for label in _LABELS}
        for labels, value in counters:
            for label in _LABELS:
                if labels[label]:
                    totals[label][labels[label]] += round(value)
        self._window.append((monotonic_s, totals))
        started_s, before = self._window[0]
        if monotonic_s <= started_s:
            return
        for label in _LABELS:
            rates = {
                name: [float(f"{(count - before[label][name]) / (monotonic_s - started_s):.2g}")]
                for name, count in totals[label].items()
            }
            self._history.record(at_s, label, rates)

    def read(self, now_s: float, chart_range_s: float) -> DnsRates:
        """Return the last `chart_range_s` seconds."""

        def series_of(label_name: str) -> TimeSeries:
            busiest = self._window[-1][1][label_name].most_common(MAX_CHARTED_SERIES) if self._window else []
            return self._history.read(label_name, sorted(name for name, _ in busiest), now_s, chart_range_s)

        return DnsRates(by_rcode=series_of("rcode"), by_cluster=series_of("cluster"))
