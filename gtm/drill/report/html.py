# SPDX-License-Identifier: Apache-2.0
"""Renders a drill report as a self-contained HTML page with inline styles and charts.

All untrusted text is escaped. The page follows the reader's colour scheme and is readable without colour.
"""

from collections.abc import Iterable, Sequence
from html import escape
from itertools import pairwise

from gtm.drill.records import Event
from gtm.drill.report.markdown_junit import (
    PHASE_HEADERS,
    forecast_rows,
    format_owner,
    format_start_time,
    phase_rows,
    request_rows,
    share_rows,
    time_rows,
)
from gtm.drill.report.recovery import RECOVERY_HEADERS, recovery_rows
from gtm.drill.report.result import Outcome, Report, phase_marks

_STYLE = """
:root { color-scheme: light dark; --line: #8884; --good: #1a7f37; --bad: #c4321c; --mark: #2f6fde }
@media (prefers-color-scheme: dark) { :root { --good: #56d364; --bad: #ff8a73; --mark: #79a8ff } }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 0 auto; padding: 1rem }
h1 { font-size: 1.5rem; margin-bottom: 0 } h2 { font-size: 1.1rem; margin-top: 2rem }
div { overflow-x: auto } table { border-collapse: collapse }
th, td { text-align: left; padding: .25rem 1rem .25rem 0; border-bottom: 1px solid var(--line) }
.good { color: var(--good) } .bad { color: var(--bad); font-weight: 600 }
figure { margin: 1rem 0 } svg text { fill: currentColor }
svg { width: 100%; height: auto; font-size: 12px; overflow: visible }
@media (max-width: 40rem) { svg { font-size: 24px } }
"""
_MARGIN_LEFT = 60
_MARGIN_BOTTOM = 28
_MARGIN_TOP = 26
_WIDTH, _HEIGHT = 800, 190
"""Chart dimensions in SVG units. Narrow pages scale the chart down and enlarge its text."""


def page(report: Report) -> str:
    has_passed = report.outcome is Outcome.PASSED
    verdict = f'<strong class="{"good" if has_passed else "bad"}">{report.outcome.value}</strong>'
    reason = f": {escape(report.why)}" if report.why else ""
    expectation_rows = [
        (expectation.what, expectation.wanted, expectation.measured, "yes" if expectation.holds else "no")
        for expectation in report.expectations
    ]
    sections = [
        f"<h1>{escape(report.title)}</h1>",
        (
            f"<p>{verdict}{reason}. {format_start_time(report)}, {report.lasted_s:.0f} s, "
            f"by {escape(format_owner(report))}: "
            f"{escape(report.reason)}. <code>{escape(report.id)}</code></p>"
        ),
        table_section("Expectations", ("expectation", "target", "measured", "met"), expectation_rows),
        table_section("Recovery", RECOVERY_HEADERS, recovery_rows(report.recoveries)),
        table_section("Forecast", ("what", "during the fault"), forecast_rows(report)),
        _charts(report),
        table_section("Requests by phase", PHASE_HEADERS, phase_rows(report)),
        table_section("After the fault", ("what", "time"), time_rows(report)),
        table_section(
            "Requests since the first phase",
            ("counted by", "requests", "lost", "failed", "slow"),
            request_rows(report),
        ),
        table_section("Shares", ("source", "forecast", "measured", "calls"), share_rows(report)),
        table_section(
            "What happened", ("at", "what"), [(f"{event.at_s:.1f} s", event.what) for event in report.events]
        ),
    ]
    return html_document(f"{report.title}: {report.outcome.value}", sections)


def html_document(title: str, fragments: Iterable[str]) -> str:
    """Wrap HTML fragments in a page with the report's styles."""
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{escape(title)}</title><style>{_STYLE}</style></head>\n"
        f"<body><main>{''.join(fragments)}</main></body></html>\n"
    )


def table_section(title: str, headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render a table with a heading, or nothing if there are no rows."""
    lines = "".join(f"<tr>{''.join(_cell(cell) for cell in row)}</tr>" for row in rows)
    if not lines:
        return ""
    header_cells = "".join(f'<th scope="col">{escape(header)}</th>' for header in headers)
    scroll_container = f'<div tabindex="0" role="region" aria-label="{escape(title)}">'
    return f"<h2>{escape(title)}</h2>{scroll_container}<table><tr>{header_cells}</tr>{lines}</table></div>\n"


def _cell(text: str) -> str:
    style = {"yes": ' class="good"', "no": ' class="bad"'}.get(text, "")
    return f"<td{style}>{escape(text)}</td>"


def _charts(report: Report) -> str:
    intervals = report.seconds
    if len(intervals) < 2:
        return ""
    marks = phase_marks(report.events)
    end = max(report.lasted_s, intervals[-1].offset_s + 1)
    charts = []
    if report.clusters:
        scope = f" for {', '.join(report.services)}" if report.services else ""
        title = f"Requests{scope} served by {', '.join(report.clusters)} (%)"
        charts.append(
            step_chart(
                title,
                [(second.offset_s, second.on_target) for second in intervals],
                marks,
                end,
                "var(--mark)",
            )
        )
    title = f"Lost or failed requests (count per interval of about {end / len(intervals):.0f} s)"
    charts.append(
        step_chart(
            title, [(second.offset_s, second.failed) for second in intervals], marks, end, "var(--bad)"
        )
    )
    return f"<h2>Over time</h2><p>Dashed lines mark each phase and the rollback.</p>{''.join(charts)}"


def step_chart(
    title: str, points: Sequence[tuple[float, float]], phase_marks: Sequence[Event], end_s: float, colour: str
) -> str:
    """Render a step chart, scaled to its maximum. Each value lasts from its time until the next one."""
    top = max(1.0, *(value for _, value in points))
    bottom = _HEIGHT - _MARGIN_BOTTOM

    def x_of(at_s: float) -> float:
        return _MARGIN_LEFT + (_WIDTH - _MARGIN_LEFT) * at_s / end_s

    def polyline(vertices: Iterable[tuple[float, float]], svg_attributes: str) -> str:
        coordinates = (
            f"{x_of(at_s):.1f},{bottom - (bottom - _MARGIN_TOP) * value / top:.1f}"
            for at_s, value in vertices
        )
        return f'<polyline points="{" ".join(coordinates)}" fill="none" {svg_attributes}/>'

    axis = polyline([(0, 0), (end_s, 0)], 'stroke="var(--line)"')
    dashed = "".join(
        polyline([(mark.at_s, 0), (mark.at_s, top)], 'stroke="currentColor" stroke-dasharray="4"')
        + f'<text x="{x_of(mark.at_s):.1f}" y="{_MARGIN_TOP - 6}" text-anchor="middle">'
        + f"{escape(_mark_label(mark))}</text>"
        for mark in phase_marks
    )
    steps = [
        (at, value) for (begin, value), (until, _) in pairwise([*points, (end_s, 0)]) for at in (begin, until)
    ]
    curve = polyline(steps, f'stroke="{colour}" stroke-width="2"')
    return (
        f"<figure><figcaption>{escape(title)}</figcaption>"
        f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{escape(title)}">'
        f'<text x="0" y="{_MARGIN_TOP + 5}">{top:g}</text><text x="0" y="{bottom}">0</text>'
        f'<text x="{_MARGIN_LEFT}" y="{_HEIGHT - 4}">0 s</text>'
        f'<text x="{_WIDTH}" y="{_HEIGHT - 4}" text-anchor="end">{end_s:.0f} s</text>'
        f"{axis}{dashed}{curve}</svg></figure>\n"
    )


def _mark_label(phase_mark: Event) -> str:
    """Return a mark's label: the phase's number, or `restoring`."""
    return phase_mark.what.removeprefix("phase ").partition(" ")[0]
