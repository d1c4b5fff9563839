# SPDX-License-Identifier: Apache-2.0
"""The demo's chart and report, and its output in a pipe."""

import os
import subprocess
import sys

import pytest

from gtm.lab.demo.report import DemoRequestTimeline, html_report, text_chart
from gtm.lab.demo.results import DemoResult, StepResult
from gtm.lab.load import LoggedRequest

FAULT = "3 requests failed: " + "[bold]<b> a long reason " * 12 + "end"
RESULT = DemoResult(ok=False, steps=[StepResult(name="drain", ok=False, faults=[FAULT])], versions={})


def failover():
    """eu serves 6 requests/s for 4 s. Then 3 requests fail, and us serves the rest."""
    requests = [LoggedRequest(at=100, kind="dns", source="eu", target="web")]
    for number in range(48):
        cluster, ok = "eu" if number < 24 else "us", not 24 <= number < 27
        at = 100 + number // 6
        requests.append(
            LoggedRequest(at=at, kind="egress", source="eu", target="web", cluster=cluster, ok=ok)
        )
    return DemoRequestTimeline(
        clusters=["eu", "us"], requests=requests, step_start_times=[100, 104], ended_at=108
    )


def test_the_chart_shows_traffic_moving():
    assert text_chart(failover(), 80) == [
        "Requests/s served by each cluster over 8 s",
        "eu       6 |████",
        "           |████",
        "         0 |████",
        "us       6 |     ███",
        "           |    ▄███",
        "         0 |    ████",
        "failed   3 |    █",
        "step        1   2",
    ]


@pytest.mark.parametrize("duration_s", [0.01, 600])
def test_the_chart_fits_its_width(duration_s):
    timeline = DemoRequestTimeline(
        clusters=["eu", "us"], requests=failover().requests, step_start_times=[100], ended_at=100 + duration_s
    )
    assert max(map(len, text_chart(timeline, 60))) <= 60


def test_the_report_has_a_chart_for_each_cluster_and_escapes_text():
    page = html_report(RESULT, failover())
    assert page.count("<svg") == 3
    assert "Requests/s served by us" in page
    assert "&lt;b&gt;" in page
    assert "<b>" not in page


@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_output_in_a_pipe_has_whole_lines_without_padding(encoding):
    code = (
        "from gtm.cli.commands.install.lab_demo import print_step, print_summary;"
        f"from {__name__} import RESULT, failover;"
        "print_step(RESULT.steps[0]); print_summary(RESULT, failover())"
    )
    environment = {**os.environ, "COLUMNS": "", "PYTHONIOENCODING": encoding}
    lines = subprocess.check_output([sys.executable, "-c", code], env=environment, text=True).splitlines()
    assert FAULT in [line.lstrip() for line in lines]
    assert lines == [line.rstrip() for line in lines]
    assert "step        1   2" in lines
