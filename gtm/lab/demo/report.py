# SPDX-License-Identifier: Apache-2.0
"""Renders the demo's table and its chart of traffic by cluster, as text and as an HTML page."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from gtm.drill.records import Event
from gtm.drill.report.html import html_document, step_chart, table_section
from gtm.drill.report.recovery import RECOVERY_HEADERS, recovery_rows
from gtm.lab.demo.results import DemoResult
from gtm.lab.load import LoggedRequest
from gtm.model.ids import MonotonicTime

FAILED = "failed"
TABLE_HEADERS = ("step", "detect", "decide", "DNS", "xDS", "requests", "failed", "hop", "ok")
TABLE_LEGEND = (
    "Times are in ms after the fault. xDS: the first request served elsewhere.",
    "hop: requests whose first hop was the process being killed.",
)
BLOCKS = " ▁▂▃▄▅▆▇█"
ASCII_BLOCKS = " ..::==##"
_BAR_ROWS = 3
_LABEL_WIDTH = 12
_HTML_INTERVALS = 180


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoRequestTimeline:
    """The demo's requests and the start of each step. Times are CLOCK_MONOTONIC."""

    clusters: Sequence[str]
    requests: Sequence[LoggedRequest]
    step_start_times: Sequence[MonotonicTime]
    ended_at: MonotonicTime

    @property
    def duration_s(self) -> float:
        return self.ended_at - self.step_start_times[0]

    def rates(self, max_intervals: int) -> dict[str, list[float]]:
        """Return the requests/s that each cluster served, and that failed, in intervals of 1 s or more."""
        count = max(1, min(max_intervals, int(self.duration_s)))
        interval_s = self.duration_s / count
        rates = {name: [0.0] * count for name in (*self.clusters, FAILED)}
        for request in self.requests:
            index = math.floor((request.at - self.step_start_times[0]) / interval_s)
            if request.kind != "dns" and 0 <= index < count:
                rates[request.cluster if request.ok else FAILED][index] += 1 / interval_s
        return rates


def table_rows(result: DemoResult) -> list[list[str]]:
    """Return one row for each step, with the columns of `TABLE_HEADERS`."""
    rows = []
    for number, step in enumerate(result.steps, start=1):
        times_ms = (step.detect_ms, step.decide_ms, step.dns_ms, step.xds_ms)
        times = ["-" if value is None else f"{value:.0f}" for value in times_ms]
        counts = map(str, (step.requests, step.failed, step.first_hop_failed))
        rows.append([f"{number} {step.name}", *times, *counts, "yes" if step.ok else "NO"])
    return rows


def text_chart(timeline: DemoRequestTimeline, width_columns: int, bar_characters: str = BLOCKS) -> list[str]:
    """Draw a bar chart for each cluster on one scale, a row of failures, and the steps' numbers."""
    rates = timeline.rates(width_columns - _LABEL_WIDTH)
    failures = rates.pop(FAILED)
    max_rate = max(1.0, *(max(values) for values in rates.values()))
    lines = [f"Requests/s served by each cluster over {timeline.duration_s:.0f} s"]
    for cluster, values in rates.items():
        labels = [f"{cluster:<6}{max_rate:>4.0f}", *[""] * (_BAR_ROWS - 2), "0"]
        for label, bars in zip(labels, _bars(values, max_rate, _BAR_ROWS, bar_characters), strict=True):
            lines.append(f"{label:>10} |{bars}")
    max_failed = max(failures)
    lines.append(
        f"{FAILED}{math.ceil(max_failed):>4} |{_bars(failures, max_failed or 1.0, 1, bar_characters)[0]}"
    )
    axis = ""
    for number, start in enumerate(timeline.step_start_times, start=1):
        column = int(len(failures) * (start - timeline.step_start_times[0]) / timeline.duration_s)
        if not axis or column > len(axis):  # A number that would touch the previous one is omitted.
            axis = axis.ljust(column) + str(number)
    lines.append("step".ljust(_LABEL_WIDTH) + axis)
    return [line.rstrip() for line in lines]


def _bars(values: Sequence[float], max_value: float, row_count: int, bar_characters: str) -> list[str]:
    """Draw vertical bars, top row first. Every value above zero is visible."""
    levels = len(bar_characters) - 1
    heights = [math.ceil(value / max_value * row_count * levels) for value in values]
    return [
        "".join(bar_characters[max(0, min(levels, height - row * levels))] for height in heights)
        for row in reversed(range(row_count))
    ]


def html_report(result: DemoResult, timeline: DemoRequestTimeline) -> str:
    """Render the table, the charts and each step's notes in the style of a drill report."""
    title = f"gtm lab demo: {'passed' if result.ok else 'failed'}"
    start = timeline.step_start_times[0]
    duration_s = timeline.duration_s
    marks = [Event(at - start, str(number)) for number, at in enumerate(timeline.step_start_times, start=1)]
    charts = []
    for name, rates in timeline.rates(_HTML_INTERVALS).items():
        points = [(duration_s * index / len(rates), round(rate, 1)) for index, rate in enumerate(rates)]
        if name == FAILED:
            charts.append(step_chart("Failed requests/s", points, marks, duration_s, "var(--bad)"))
        else:
            charts.append(
                step_chart(f"Requests/s served by {name}", points, marks, duration_s, "var(--mark)")
            )
    notes = [(step.name, note) for step in result.steps for note in (*step.notes, *step.faults)]
    recoveries = recovery_rows(step.recovery for step in result.steps if step.recovery)
    sections = [
        f"<h1>{title}</h1>",
        table_section("Steps", TABLE_HEADERS, table_rows(result)),
        f"<p>{' '.join(TABLE_LEGEND)}</p>",
        "<h2>Traffic by cluster</h2><p>Dashed lines mark the start of each step.</p>",
        *charts,
        table_section("Recovery", RECOVERY_HEADERS, recoveries),
        table_section("Notes", ("step", "note"), notes),
    ]
    return html_document(title, sections)
