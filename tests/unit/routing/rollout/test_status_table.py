# SPDX-License-Identifier: Apache-2.0
"""The table of `gtm rollout status` shows the measurement that failed a check."""

import msgspec
import pytest
from rich.console import Console

from gtm.cli.commands.traffic.rollout import _print_details
from gtm.control.views.rollouts import _version_row
from gtm.model.rollout import RequestSample, RolloutLimits, RolloutStep
from gtm.model.rollout_rows import RolloutRow
from gtm.model.signals import UNANSWERED_BUCKET

HEALTHY = RequestSample(requests=40, latency=(40,), client_errors=0, abandoned=0)


def version_table(new_sample):
    limits = RolloutLimits()
    rollout = RolloutRow(
        run_id="1",
        step=1,
        steps=(RolloutStep(weight=1),),
        old=_version_row("v1", HEALTHY, limits),
        new=_version_row("v2", new_sample, limits),
    )
    console = Console(width=200, record=True)
    _print_details(rollout, console)
    lines = console.export_text().splitlines()
    return [line.rstrip() for line in lines if line.startswith(("version", "v1", "v2"))]


@pytest.mark.parametrize(
    ("column", "failure"),
    [
        ("abandoned", {"abandoned": 30}),
        ("4xx", {"client_errors": 30}),
        ("unanswered", {"latency": (10, *[0] * (UNANSWERED_BUCKET - 1), 30)}),
    ],
)
def test_a_failure_that_the_success_rate_omits_gets_a_column(column, failure):
    header, old, new = version_table(msgspec.structs.replace(HEALTHY, **failure))
    assert header.endswith(column)
    assert old.endswith(" 0.00 %")
    assert new.endswith("75.00 %")


def test_healthy_versions_get_no_further_columns():
    assert version_table(HEALTHY)[0].endswith("latency")
