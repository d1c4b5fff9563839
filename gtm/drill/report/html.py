# SPDX-License-Identifier: Apache-2.0
"""Renders a drill report as a self-contained HTML page with inline styles and charts.

All untrusted text is escaped. The page follows the reader's colour scheme and is readable without colour.
"""

import json
from collections.abc import Iterable, Sequence
from html import escape
from itertools import pairwise

from gtm.drill.records import Event
from gtm.drill.report.markdown_junit import (
    PHASE_HEADERS,
    REQUEST_HEADERS,
    forecast_rows,
    format_byline,
    phase_rows,
    request_rows,
    share_rows,
    time_rows,
)
from gtm.drill.report.recovery import RECOVERY_HEADERS, recovery_rows
from gtm.drill.report.result import Outcome, Report
from gtm.drill.report.site_chart import CHART_STYLE, site_chart
from gtm.drill.report.summary import caveats, opening_sentences, verdict_line, verdict_note
from gtm.drill.report.traffic_tables import NotedTable, client_table, real_traffic_table

_STYLE = """
:root { color-scheme: light dark; --line: #8884; --good: #1a7f37; --bad: #c4321c; --mark: #2f6fde }
@media (prefers-color-scheme: dark) { :root { --good: #56d364; --bad: #ff8a73; --mark: #79a8ff } }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 0 auto; padding: 1rem }
h1, p, li { overflow-wrap: anywhere } .verdict { font-size: 1.2rem } .note { font-size: .85rem; opacity: .8 }
h1 { font-size: 1.5rem; margin-bottom: 0 } h2 { font-size: 1.1rem; margin-top: 2rem }
div { overflow-x: auto } table { border-collapse: collapse } td { vertical-align: top }
th, td { text-align: left; padding: .25rem 1rem .25rem 0; border-bottom: 1px solid var(--line) }
.good { color: var(--good) } .bad { color: var(--bad); font-weight: 600 }
details { margin-top: 2rem } summary { font-size: 1.1rem; font-weight: bold; cursor: pointer }
figure { margin: 1rem 0 } svg text { fill: currentColor }
svg { width: 100%; height: auto; font-size: 12px; overflow: visible }
@media (max-width: 40rem) { svg { font-size: 24px }
  table { font-size: .85rem; width: 100% } th, td { padding-right: .5rem }
  td:last-child, .wide td { overflow-wrap: anywhere }
  .wide tr { display: block; padding: .4rem 0; border-bottom: 1px solid var(--line) }
  .wide tr:first-child { display: none } .wide td { display: flex; padding: 0; border: 0 }
  .wide td:first-child { font-weight: 600 }
  .wide td + td::before { content: var(--label); flex: 0 0 8.5rem; opacity: .8 } }
""" + "".join(f"td:nth-child({number}) {{ --label: var(--label-{number}) }}" for number in range(2, 9))
_MARGIN_LEFT = 60
_MARGIN_BOTTOM = 28
_MARGIN_TOP = 26
_WIDTH, _HEIGHT = 800, 190
"""A step chart's dimensions in SVG units. Narrow pages scale the chart down and enlarge its text."""


def page(report: Report) -> str:
    note = verdict_note(report)
    # A pass with a reservation is not green, because it proves less.
    style = "bad" if report.outcome is not Outcome.PASSED else "" if note else "good"
    verdict = f'<strong class="{style}">{report.outcome.value}</strong>{escape(f": {note}" if note else "")}'
    expectation_rows = [
        (expectation.what, expectation.wanted, expectation.measured, "yes" if expectation.holds else "no")
        for expectation in report.expectations
    ]
    details = [
        _noted_table_section(client_table(report)),
        _noted_table_section(real_traffic_table(report)),
        table_section("Forecast", ("what", "during the fault"), forecast_rows(report)),
        table_section("Requests by phase", PHASE_HEADERS, phase_rows(report)),
        table_section("After the fault", ("what", "time"), time_rows(report)),
        table_section("Requests since the first phase", REQUEST_HEADERS, request_rows(report)),
        table_section("Shares", ("source", "forecast", "measured", "calls"), share_rows(report)),
        table_section(
            "What happened", ("at", "what"), [(f"{event.at_s:.1f} s", event.what) for event in report.events]
        ),
    ]
    sections = [
        f"<h1>{escape(report.title)}</h1>",
        f'<p class="verdict">{verdict}</p>',
        f"<p>{escape(' '.join(opening_sentences(report)))}</p>",
        f'<p class="note">{escape(format_byline(report))} <code>{escape(report.id)}</code></p>',
        site_chart(report),
        table_section("Expectations", ("expectation", "target", "measured", "met"), expectation_rows),
        table_section("Recovery", RECOVERY_HEADERS, recovery_rows(report.recoveries)),
        *(_list_section(heading, items) for heading, items in caveats(report).items()),
        f"<details><summary>Details</summary>{''.join(details)}</details>",
    ]
    return html_document(f"{report.title}: {verdict_line(report)}", sections)


def html_document(title: str, fragments: Iterable[str]) -> str:
    """Wrap HTML fragments in a page with the report's styles."""
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{escape(title)}</title><style>{_STYLE}{CHART_STYLE}</style></head>\n"
        f"<body><main>{''.join(fragments)}</main></body></html>\n"
    )


def table_section(title: str, headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render a table with a heading, or nothing if there are no rows.

    A phone shows each row of a wide table as a list, so that no column is clipped.
    """
    lines = "".join(f"<tr>{''.join(map(_cell, row))}</tr>" for row in rows)
    if not lines:
        return ""
    header_cells = "".join(f'<th scope="col">{escape(header)}</th>' for header in headers)
    scroll_container = f'<div tabindex="0" role="region" aria-label="{escape(title)}">'
    labels = ";".join(f"--label-{number}:{json.dumps(text)}" for number, text in enumerate(headers, start=1))
    table = f'<table class="wide" style="{escape(labels)}">' if len(headers) > 3 else "<table>"
    return f"<h2>{escape(title)}</h2>{scroll_container}{table}<tr>{header_cells}</tr>{lines}</table></div>\n"


def _cell(text: str) -> str:
    style = {"yes": ' class="good"', "no": ' class="bad"'}.get(text, "")
    return f"<td{style}>{escape(text)}</td>"


def _noted_table_section(table: NotedTable) -> str:
    section = table_section(table.title, table.headers, table.rows)
    return section and f'{section}<p class="note">{escape(table.note)}</p>'


def _list_section(title: str, items: Iterable[str]) -> str:
    return f"<h2>{escape(title)}</h2><ul>{''.join(f'<li>{escape(item)}</li>' for item in items)}</ul>"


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
        + f"{escape(mark.what)}</text>"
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
