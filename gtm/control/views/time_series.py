# SPDX-License-Identifier: Apache-2.0
"""Time series in bounded memory, for the dashboard's charts. Pure: the caller passes the time.

A series stores a point only when a value changes. At the limit, the oldest period of all series is dropped,
so a fleet that changes often has a shorter history.
"""

import math
import struct
from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from gtm.model.ids import UnixTime

RETENTION_S = 86_400
MAX_POINTS = 500_000
STEPS = 180
"""The number of steps into which a time range is divided."""
PointValues = Sequence[float | None]

ChartMetricName = str
"""The name of a metric."""


class NamedSeries(msgspec.Struct, frozen=True, kw_only=True):
    """The values of one cluster or response code."""

    name: str
    """The cluster, response code or response class."""
    values: dict[ChartMetricName, list[float | None]]
    """For each metric, one value for each time in `at_s`. Null means no data."""


class TimeSeries(msgspec.Struct, frozen=True, kw_only=True):
    """Several series over the same times."""

    at_s: list[UnixTime]
    """Unix times, oldest first. The last one is the time of the response."""
    series: list[NamedSeries]
    """The series that have data in the time range."""


class SeriesStore:
    """Groups of named series that have the same `metric_names`. Reads keep the spikes of the peak metrics."""

    def __init__(
        self,
        metric_names: Sequence[str],
        *,
        peak_metrics: Collection[str] = (),
        max_total_points: int = MAX_POINTS,
    ) -> None:
        self._metrics = metric_names
        self._peak_metrics = peak_metrics
        self._max_points = max_total_points
        self._point_struct = struct.Struct(f"<d{len(metric_names)}f")
        self._groups: dict[str, dict[str, bytearray]] = {}
        self._no_data = self._pack(0.0, ())[8:]
        self._since = self._latest = -math.inf
        self._series_count = 0
        self.point_count = 0

    def record(self, at_s: float, series_group: str, values_by_series: Mapping[str, PointValues]) -> None:
        """Set the current values of a group. Its other series have no data from now on."""
        self._latest = at_s = max(at_s, self._latest)  # the wall clock can be set back
        if self._since == -math.inf:
            self._since = at_s
        group_series = self._groups.get(series_group, {})
        for name in group_series.keys() | values_by_series.keys():
            point = self._pack(at_s, values_by_series.get(name, ()))
            if (
                name not in group_series
                and point[8:] != self._no_data
                and self._series_count < self._max_points // 2
            ):
                group_series[name] = bytearray()
                self._groups[series_group] = group_series
                self._series_count += 1
            if name in group_series and not group_series[name].endswith(point[8:]):
                group_series[name] += point
                self.point_count += 1
        if at_s - self._since > 1.1 * RETENTION_S:
            self._drop_before(at_s - RETENTION_S)
        if self.point_count > self._max_points:
            while self.point_count > 0.9 * self._max_points:
                self._drop_before(min(at_s, self._since + max(1.0, (at_s - self._since) / 4)))

    def names(self, series_group: str) -> list[str]:
        """Return the names of a group's series, sorted."""
        return sorted(self._groups.get(series_group, ()))

    def read(
        self, series_group: str, series_names: Iterable[str], now_s: float, range_s: float
    ) -> TimeSeries:
        """Return the last `range_s` seconds. Steps are aligned, so that a chart is steady between reads."""
        now_s = max(now_s, self._latest)
        step = range_s / STEPS
        last = math.ceil(now_s / step)
        times = [*(number * step for number in range(last - STEPS, last)), now_s]
        group_series = self._groups.get(series_group, {})
        resampled = [
            NamedSeries(name=name, values=self._resample(group_series[name], times, step))
            for name in series_names
            if name in group_series
        ]
        return TimeSeries(at_s=times, series=[series for series in resampled if _has_data(series)])

    def _pack(self, at_s: float, metric_values: PointValues) -> bytes:
        numbers = (math.nan if value is None else min(value, 1e30) for value in metric_values)
        return self._point_struct.pack(
            at_s, *numbers, *[math.nan] * (len(self._metrics) - len(metric_values))
        )

    def _resample(
        self, packed_points: bytearray, sample_times_s: Sequence[float], step_s: float
    ) -> dict[str, list[float | None]]:
        """Return each metric's value at each time, or for a peak metric its maximum since the time before."""
        points = list(
            self._point_struct.iter_unpack(
                packed_points[self._offset_at(packed_points, sample_times_s[0] - step_s) :]
            )
        )
        values: dict[str, list[float | None]] = {metric: [] for metric in self._metrics}
        end = 0
        for at_s in sample_times_s:
            begin = end
            while end < len(points) and points[end][0] <= at_s:
                end += 1
            latest = points[end - 1 : end] if end and at_s >= self._since else []
            for column, metric in enumerate(self._metrics, start=1):
                candidates = latest + points[begin:end] if latest and metric in self._peak_metrics else latest
                value = max(
                    (point[column] for point in candidates if not math.isnan(point[column])), default=None
                )
                values[metric].append(None if value is None else round(value, 4))
        return values

    def _offset_at(self, packed_points: bytearray, at_s: float) -> int:
        """Return the offset of the point that is in effect at a time, or 0 if none is."""
        size = self._point_struct.size
        after = bisect_right(
            range(0, len(packed_points), size),
            at_s,
            key=lambda offset: self._point_struct.unpack_from(packed_points, offset)[0],
        )
        return max(0, after - 1) * size

    def _drop_before(self, cutoff_time_s: float) -> None:
        self._since = cutoff_time_s
        self.point_count = 0
        self._series_count = 0
        for group, group_series in list(self._groups.items()):
            for name, data in list(group_series.items()):
                del data[: self._offset_at(data, cutoff_time_s)]
                if data[8:] == self._no_data:
                    del group_series[name]
                else:
                    self.point_count += len(data) // self._point_struct.size
            self._series_count += len(group_series)
            if not group_series:
                del self._groups[group]


def _has_data(series: NamedSeries) -> bool:
    return any(value is not None for values in series.values.values() for value in values)
