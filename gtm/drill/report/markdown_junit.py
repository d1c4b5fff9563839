# SPDX-License-Identifier: Apache-2.0
"""Renders a drill report as Markdown or JUnit XML."""

import datetime as dt
import re
import xml.etree.ElementTree as ET  # writes only
from collections.abc import Sequence
from itertools import pairwise
from math import inf

from gtm.drill.records import Event
from gtm.drill.report.recovery import RECOVERY_HEADERS, recovery_rows
from gtm.drill.report.result import Outcome, Report, phase_marks
from gtm.drill.report.summary import (
    UNKNOWN,
    caveats,
    format_percent,
    opening_sentences,
    summary_lines,
    verdict_note,
)
from gtm.drill.report.traffic_tables import NotedTable, client_table, real_traffic_table
from gtm.model.impact import describe_impact
from gtm.model.syntax.printable import escape_controls

TIME_LABELS = {
    "detected": "detected by a manager",
    "decided": "new plan",
    "dns": "removed from DNS",
    "moved_90": "90 % of the traffic moved",
    "moved_99": "99 % of the traffic moved",
    "shifted": "90 % of requests and DNS answers moved",
    "pause": "pause during the switchover",
    "return_pause": "pause during the switchback",
    "restored": "restored (after the fault ended)",
}
_MARKUP = re.compile(r"[\\`*|\[\]~]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])")
"""Characters that start Markdown's inline markup. An underscore inside a word starts none."""
_BLOCK_MARKUP = re.compile(r"^(\d*)([#>+-]|[.)](?= ))")
PHASE_HEADERS = ("period", "from", "requests", "lost or failed", "served by the target")
REQUEST_HEADERS = ("counted by", "requests", "lost", "failed", "slow")


def format_start_time(report: Report) -> str:
    """Format the start time in UTC."""
    return dt.datetime.fromtimestamp(report.wall_time_s, dt.UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_owner(report: Report) -> str:
    """Format the owner and approver. The result is untrusted text."""
    return report.owner + (f", approved by {report.approved_by}" if report.approved_by else "")


def format_byline(report: Report) -> str:
    """Say when, by whom and why the drill was run. The result is untrusted text."""
    return (
        f"{format_start_time(report)}, {report.lasted_s:.0f} s, by {format_owner(report)}: {report.reason}."
    )


def forecast_rows(report: Report) -> list[tuple[str, str]]:
    """Return rows for the forecast and for overridden safety checks."""
    if report.forecast is None:
        return []
    rows = describe_impact(report.forecast)
    rows += [("over its limit", description) for description in report.forecast.over_limit]
    return rows + [("overridden safety check", check) for check in report.overruled]


def time_rows(report: Report) -> list[tuple[str, str]]:
    """Return a row for each measured duration."""
    durations = [(text, getattr(report.times, name)) for name, text in TIME_LABELS.items()]
    durations += [(f"gateway {name} updated", seconds) for name, seconds in report.times.gateways.items()]
    return [(text, f"{seconds:.2f} s") for text, seconds in durations if seconds is not None]


def request_rows(report: Report) -> list[tuple[str, str, str, str, str]]:
    """Return rows of counter, total, lost, failed and slow. Gateways do not count lost or slow requests."""
    own = report.requests
    rows = (
        [("this drill", str(own.total), str(own.lost), str(own.failed), str(own.slow))] if own.total else []
    )
    return rows + [
        (name, str(counts.total), UNKNOWN, str(counts.failed), UNKNOWN)
        for name, counts in report.envoy.items()
    ]


def phase_rows(report: Report) -> list[tuple[str, str, str, str, str]]:
    """Return a row under `PHASE_HEADERS` for each period."""
    rows = []
    marks = [Event(0.0, "before the fault"), *phase_marks(report.events), Event(inf, "")]
    for mark, following in pairwise(marks):
        intervals = [second for second in report.seconds if mark.at_s <= second.offset_s < following.at_s]
        if total := sum(second.total for second in intervals):
            failed = sum(second.failed for second in intervals)
            served = _share_on_target(report, mark.at_s, following.at_s) if report.clusters else "-"
            rows.append((mark.what, f"{mark.at_s:.1f} s", str(total), str(failed), served))
    return rows


def _share_on_target(report: Report, start_s: float, end_s: float) -> str:
    """Return the affected clusters' share of the period's requests whose site is known."""
    if report.traffic:
        columns = [column.served for column in report.traffic.intervals if start_s <= column.start_s < end_s]
        on_target: float = sum(served.sites.get(name, 0) for served in columns for name in report.clusters)
        known = sum(sum(served.sites.values()) + served.other for served in columns)
    elif any(second.on_target for second in report.seconds):
        shares = [
            (second.on_target, second.total)
            for second in report.seconds
            if start_s <= second.offset_s < end_s
            and second.on_target is not None
            and second.failed < second.total
        ]
        on_target = sum(percent * total / 100 for percent, total in shares)
        known = sum(total for _, total in shares)
    else:  # Older releases wrote 0 where no response named its site.
        return UNKNOWN
    return format_percent(on_target, known) if known else UNKNOWN


def share_rows(report: Report) -> list[tuple[str, str, str, str]]:
    """Return rows of source, forecast, measured shares and sample size."""
    return [
        (
            label,
            _format_shares(report.forecast_shares.get(label, {})),
            _format_shares(measured),
            str(report.calls.get(label, UNKNOWN)),
        )
        for label, measured in report.shares.items()
    ]


def markdown(report: Report) -> str:
    note = verdict_note(report)
    sections = [
        f"# {_cell(report.title)}",
        f"**{report.outcome.value}**" + (f": {_cell(note)}" if note else ""),
        "\n".join(map(_cell, opening_sentences(report))),
        f"{_cell(format_byline(report))} `{report.id}`",
        _table(
            ("expectation", "target", "measured", "met"),
            [
                (
                    expectation.what,
                    expectation.wanted,
                    expectation.measured,
                    "yes" if expectation.holds else "NO",
                )
                for expectation in report.expectations
            ],
        ),
        _table(RECOVERY_HEADERS, recovery_rows(report.recoveries)),
        *(
            f"{heading}:\n\n" + "\n".join(f"- {_list_item(item)}" for item in items)
            for heading, items in caveats(report).items()
        ),
        _noted_table(client_table(report)),
        _noted_table(real_traffic_table(report)),
        _table(("forecast", "during the fault"), forecast_rows(report)),
        _table(PHASE_HEADERS, phase_rows(report)),
        _table(("after the fault", "time"), time_rows(report)),
        _table(REQUEST_HEADERS, request_rows(report)),
        _table(("source", "forecast", "measured", "calls"), share_rows(report)),
        _table(("at", "what happened"), [(f"{event.at_s:.1f} s", event.what) for event in report.events]),
    ]
    return "\n\n".join(section for section in sections if section) + "\n"


def junit(report: Report) -> str:
    """Render a test case for the drill and one per expectation: https://github.com/testmoapp/junitxml"""
    # A missed expectation fails its own test case. Any other failure belongs to the drill's test case.
    has_missed_expectation = not all(expectation.holds for expectation in report.expectations)
    is_reported_separately = report.outcome is Outcome.FAILED and has_missed_expectation
    cases = [(report.title, report.outcome is Outcome.PASSED or is_reported_separately, report.why)]
    cases += [
        (expectation.what, expectation.holds, f"wanted {expectation.wanted}, measured {expectation.measured}")
        for expectation in report.expectations
    ]
    failures = sum(not holds for _, holds, _ in cases)
    suite = ET.Element(
        "testsuite",
        name=_xml_safe(report.title),
        tests=str(len(cases)),
        failures=str(failures),
        errors="0",
        time=f"{report.lasted_s:.1f}",
        timestamp=dt.datetime.fromtimestamp(report.wall_time_s, dt.UTC).strftime("%Y-%m-%dT%H:%M:%S"),
    )
    for name, has_passed, message in cases:
        case = ET.SubElement(suite, "testcase", name=_xml_safe(name), classname=f"gtm.drill.{report.id}")
        if not has_passed:
            ET.SubElement(case, "failure", message=_xml_safe(message))
    output = [*summary_lines(report), _table(RECOVERY_HEADERS, recovery_rows(report.recoveries))]
    ET.SubElement(suite[0], "system-out").text = _xml_safe("\n".join(output))
    ET.indent(suite)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + ET.tostring(suite, encoding="unicode") + "\n"


def _xml_safe(text: str) -> str:
    """Replace control characters that XML forbids."""
    return "".join(character if character >= " " or character in "\t\n" else "?" for character in text)


def _format_shares(percent_by_cluster: dict[str, int] | dict[str, float]) -> str:
    return ", ".join(f"{name} {percent:g} %" for name, percent in percent_by_cluster.items()) or UNKNOWN


def _table(headers: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> str:
    if not rows:
        return ""
    lines = [headers, tuple("---" for _ in headers), *rows]
    return "\n".join(f"| {' | '.join(_cell(cell) for cell in line)} |" for line in lines)


def _noted_table(table: NotedTable) -> str:
    text = _table(table.headers, table.rows)
    return text and f"{_cell(table.title)}:\n\n{text}\n\n{table.note}"


def _list_item(text: str) -> str:
    """Escape text that starts a line, where it could also begin a heading, a quote or a list."""
    return _BLOCK_MARKUP.sub(r"\1\\\2", _cell(text))


def _cell(text: str) -> str:
    """Return text as one line that Markdown shows as it is."""
    return _MARKUP.sub(r"\\\g<0>", escape_controls(" ".join(text.split()))).replace("<", "&lt;")
