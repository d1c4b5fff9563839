# SPDX-License-Identifier: Apache-2.0
"""Compares two drill reports and marks regressions."""

import msgspec

from gtm.drill.report.markdown_junit import TIME_LABELS
from gtm.drill.report.result import Outcome, Report

_TOLERANCE, _SLACK_S = 0.25, 1.0
"""A duration is a regression if it grows by over 25 % plus 1 s. Smaller changes are noise."""


class ComparisonRow(msgspec.Struct, frozen=True):
    """One row of the comparison, formatted for display."""

    what: str
    """The name of the measurement."""
    before: str
    after: str
    worse: bool = False
    """Whether the change is a regression."""


def compare(earlier_drill: Report, later_drill: Report) -> list[ComparisonRow]:
    """Return a row for each measurement in either report.

    Regressions are longer times, more failed requests, a drill that stopped passing, and a missing
    measurement.
    """
    stopped_passing = earlier_drill.outcome is Outcome.PASSED and later_drill.outcome is not Outcome.PASSED
    rows = [
        ComparisonRow("drill", earlier_drill.id, later_drill.id),
        ComparisonRow("title", earlier_drill.title, later_drill.title),
        ComparisonRow("outcome", earlier_drill.outcome.value, later_drill.outcome.value, stopped_passing),
    ]
    before, after = _durations(earlier_drill), _durations(later_drill)
    for label in before | after:
        before_s, after_s = before.get(label), after.get(label)
        if before_s is not None or after_s is not None:
            is_slower = before_s is not None and (
                after_s is None or after_s > before_s * (1 + _TOLERANCE) + _SLACK_S
            )
            rows.append(ComparisonRow(label, _format_seconds(before_s), _format_seconds(after_s), is_slower))
    share_before = earlier_drill.requests.failed_share
    share_after = later_drill.requests.failed_share
    rows.append(
        ComparisonRow(
            "failed requests",
            _format_failed_share(earlier_drill),
            _format_failed_share(later_drill),
            share_after > share_before + 0.0005,
        )
    )
    return rows


def _durations(report: Report) -> dict[str, float | None]:
    times = {label: getattr(report.times, name) for name, label in TIME_LABELS.items()}
    return times | {result.outage_label: result.outage_s for result in report.recoveries}


def _format_seconds(seconds: float | None) -> str:
    return "not seen" if seconds is None else f"{seconds:.1f} s"


def _format_failed_share(report: Report) -> str:
    requests = report.requests
    return (
        f"{100 * requests.failed_share:.3g} % of {requests.total}"
        if requests.total
        else "no requests were sent"
    )
