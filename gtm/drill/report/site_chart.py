# SPDX-License-Identifier: Apache-2.0
"""Renders a drill's requests as a chart that is stacked by serving site.

The SVG holds only shapes and stretches to any width. Its labels are HTML, so they stay readable on a phone.
"""

from collections.abc import Sequence
from html import escape
from math import ceil
from typing import NamedTuple

from gtm.drill.report.measurements import Second
from gtm.drill.report.result import Report, mark_label, phase_marks
from gtm.drill.report.summary import has_fault
from gtm.drill.report.traffic import Served, ServedInterval

CHART_STYLE = """
.plot { position: relative; margin: 1.6rem 0 0 2.5rem; overflow: visible; font-size: .8rem }
.plot svg { display: block; height: 14rem } .plot path { vector-effect: non-scaling-stroke }
.plot span { position: absolute; white-space: nowrap }
.plot .mark { top: -1.4rem; transform: translateX(-50%) }
.plot .rate { right: 100%; padding-right: .4rem; transform: translateY(-50%) }
.axis { display: flex; justify-content: space-between; margin-left: 2.5rem; font-size: .8rem }
.legend { display: flex; flex-wrap: wrap; gap: .2rem 1.2rem; list-style: none; padding: 0; margin: .5rem 0 }
.legend i { display: inline-block; width: .8rem; height: .8rem; margin-right: .35rem }
"""
_SITE_COLOURS = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d8c92b", "#7a5cc7", "#8c6d46")
"""Mostly the palette of Okabe and Ito, for colour-blind readers. Red is left for failures."""
_WIDTH, _HEIGHT = 1000, 200
_FAILURE_BAR = 8
_MIN_LABEL_GAP = 0.06
"""The fraction of the width that a phase's label needs."""


class _Band(NamedTuple):
    name: str
    colour: str
    counts: Sequence[int]


def site_chart(report: Report) -> str:
    """Render the chart with its heading, or nothing if there was no fault or no request."""
    intervals = report.traffic.intervals if report.traffic else _intervals_of_older_report(report)
    if not has_fault(report) or not any(interval.served.total for interval in intervals):
        return ""
    end_s = max(intervals[-1].end_s, 1.0)
    peak = max(interval.served.total / _length_s(interval) for interval in intervals)
    top = ceil(peak / 5) * 5 if peak > 5 else ceil(peak)
    bands = _bands(intervals, report.clusters)
    shapes = _areas(intervals, bands, end_s, top) + _failure_bar(intervals, end_s)
    labels = [f'<span class="rate" style="top:0">{top:g}</span><span class="rate" style="top:96%">0</span>']
    labelled_at = -1.0
    for mark in phase_marks(report.events):
        position = min(1.0, mark.at_s / end_s)
        shapes += (
            f'<path d="M{_WIDTH * position:.1f},0V{_HEIGHT}" stroke="currentColor" stroke-dasharray="4"/>'
        )
        if position - labelled_at >= _MIN_LABEL_GAP:
            labelled_at = position
            text = mark_label(mark)
            labels.append(f'<span class="mark" style="left:{min(position, 0.97):.1%}">{escape(text)}</span>')
    legend = "".join(
        f'<li><i style="background:{band.colour}"></i>{escape(band.name)}: {sum(band.counts):,}</li>'
        for band in bands
    )
    scope = f" for {', '.join(report.services)}" if report.traffic and report.services else ""
    title = escape(f"The drill's requests per second{scope}, by serving site")
    return (
        f"<h2>Requests over time</h2><figure><figcaption>{title}</figcaption>"
        f'<div class="plot"><svg viewBox="0 0 {_WIDTH} {_HEIGHT + _FAILURE_BAR}" preserveAspectRatio="none" '
        f'role="img" aria-label="{title}">{shapes}</svg>{"".join(labels)}</div>'
        f'<div class="axis"><span>0 s</span><span>{end_s / 2:.0f} s</span><span>{end_s:.0f} s</span></div>'
        f'<ul class="legend">{legend}</ul></figure>'
        '<p class="note">The legend starts with the lowest layer. Dashed lines mark each phase and the '
        "end of the fault. A red bar below the axis marks any failure.</p>\n"
    )


def _length_s(interval: ServedInterval) -> float:
    """Return the interval's length. One request in a very short interval must not look like a burst."""
    return max(interval.end_s - interval.start_s, 0.5)


def _bands(intervals: Sequence[ServedInterval], affected_clusters: Sequence[str]) -> list[_Band]:
    """Return the layers from the bottom up. The affected clusters lie on the axis, where a fall is clear."""
    columns = [interval.served for interval in intervals]
    sites = sorted({site for served in columns for site in served.sites})
    sites.sort(key=lambda site: site not in affected_clusters)
    bands = [
        _Band(
            site, _SITE_COLOURS[index % len(_SITE_COLOURS)], [served.sites.get(site, 0) for served in columns]
        )
        for index, site in enumerate(sites)
    ]
    bands += [
        _Band("other sites", "#5b7083", [served.other for served in columns]),
        _Band("site unknown", "#a8a8a8", [served.unknown for served in columns]),
        _Band("failed", "var(--bad)", [served.failed for served in columns]),
    ]
    return [band for band in bands if any(band.counts)]


def _areas(intervals: Sequence[ServedInterval], bands: Sequence[_Band], end_s: float, top: float) -> str:
    """Return a step area for each band, from the axis to its top. Lower bands cover higher ones."""
    areas = []
    heights = [0.0] * len(intervals)
    for band in bands:
        steps = ""
        for index, interval in enumerate(intervals):
            heights[index] += _HEIGHT * band.counts[index] / _length_s(interval) / top
            steps += f"V{_HEIGHT - heights[index]:.1f}H{_WIDTH * interval.end_s / end_s:.1f}"
        start = f"M{_WIDTH * intervals[0].start_s / end_s:.1f},{_HEIGHT}"
        areas.append(f'<path d="{start}{steps}V{_HEIGHT}Z" fill="{band.colour}"/>')
    return "".join(reversed(areas))


def _failure_bar(intervals: Sequence[ServedInterval], end_s: float) -> str:
    """Mark each interval with a failure, because one failure in a thousand requests has no visible height."""
    return "".join(
        f'<rect x="{_WIDTH * interval.start_s / end_s:.1f}" y="{_HEIGHT + 2}" height="{_FAILURE_BAR - 2}" '
        f'width="{max(4.0, _WIDTH * (interval.end_s - interval.start_s) / end_s):.1f}" fill="var(--bad)"/>'
        for interval in intervals
        if interval.served.failed
    )


def _intervals_of_older_report(report: Report) -> list[ServedInterval]:
    """Convert `seconds`, which has only the share of the affected clusters."""
    # That share is 0 where no site was known, and covers only some of the requests if `services` is set.
    knows_sites = any(second.on_target for second in report.seconds) and not report.services

    def served(second: Second) -> Served:
        succeeded = second.total - second.failed
        if not knows_sites or second.on_target is None:
            return Served(unknown=succeeded, failed=second.failed)
        on_target = round(succeeded * second.on_target / 100)
        sites = {", ".join(report.clusters): on_target}
        return Served(sites=sites, other=succeeded - on_target, failed=second.failed)

    starts = [second.offset_s for second in report.seconds]
    ends = [*starts[1:], *(start + 1 for start in starts[-1:])]
    return [
        ServedInterval(start_s=start, end_s=end, served=served(second))
        for second, start, end in zip(report.seconds, starts, ends, strict=True)
    ]
