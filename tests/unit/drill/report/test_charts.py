# SPDX-License-Identifier: Apache-2.0
"""A report's chart agrees with its tables and with its phase marks."""

import asyncio
import re
import time

import pytest
from msgspec.structs import replace

from gtm.drill.manager_api import DrillFleetStatus
from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.records import Event
from gtm.drill.report.build import build_drill_report
from gtm.drill.report.html import page
from gtm.drill.report.markdown_junit import markdown
from gtm.drill.report.result import Outcome, Times
from gtm.drill.runner import Runner
from tests.unit.drill.report.test_build import DRAIN, course

EVENTS = (Event(4.5, "phase 1 of 2: it"), Event(10.75, "phase 2 of 2: it"), Event(30.0, "restoring"))


def report(*failing: float):
    """The drill began at 90. Its second phase moves all traffic at once, and the calls at `failing` fail."""
    seen = course(DRAIN, {"us": 100}, {0: "eu", 100.75: "us"}, Times(decided=0.0, restored=2.0))
    samples = [replace(each, ok=each.at not in failing) for each in seen.samples]
    seen = replace(seen, samples=samples, events=EVENTS, fault_at=100.75)
    return build_drill_report(seen, Outcome.PASSED, "")


def test_failures_in_an_early_phase_count_against_the_error_budget():
    assert report(96.0, 96.1).requests.failed == 2


def test_a_table_explains_every_failure_in_the_chart():
    found = report(94.4, 96.0, 96.1, 129.9)
    assert sum(each.failed for each in found.seconds) == 4
    for text in (markdown(found), page(found)):
        words = " ".join(re.sub(r"<[^>]+>|\|", " ", text).split())
        assert "before the fault 0.0 s 45 1 " in words
        assert "phase 1 of 2 4.5 s 63 2 " in words
        assert "phase 2 of 2 10.8 s 192 0 " in words
        assert "restoring 30.0 s 100 1 " in words


def test_one_failure_among_many_requests_is_marked_below_the_axis():
    assert "<rect" not in page(report())
    html = page(report(96.0))
    assert html.count("<rect") == 1
    assert re.findall(r"</i>([^<]+)", html) == ["eu: 107", "us: 292", "failed: 1"]


def test_traffic_moves_at_the_phase_mark_and_not_before():
    html = page(report())
    _first, second, _restoring = re.findall(r'd="M([\d.]+),0V200"', html)
    lowest_layer = re.findall(r'<path d="([^"]+)" fill', html)[-1]
    assert re.search(r"H([\d.]+)V200\.0", lowest_layer)[1] == second


class Managers:
    """Managers that apply a phase at once, but take a while to confirm it."""

    def __init__(self, state):
        self.state, self.applied_at = state, 0.0

    async def begin(self):
        return self.state

    async def enter(self, _drill, _phase):
        self.applied_at = time.monotonic()
        await asyncio.sleep(0.1)
        return ()

    async def beat(self, _drill, phase, _events, _progress):
        return "enough" if phase == "1" else ""

    async def status(self):
        return DrillFleetStatus(settled=True)

    async def targets(self):
        return {}

    async def restore(self, _drill, *, at_once):
        pass

    async def finish(self, _drill, _outcome, _report):
        pass


async def test_a_phase_is_marked_before_it_takes_effect():
    seen = course(DRAIN, {}, {0: "eu"}, Times())
    managers = Managers(replace(seen.state, scenario=seen.spec.model_dump(mode="json", by_alias=True)))
    runner = Runner(managers, NoLabFaultInjector(), None, print)
    found = await runner.run(seen.spec)
    mark = next(each.at_s for each in found.events if each.what.startswith("phase 1"))
    assert mark <= managers.applied_at - runner._started_at + 0.001


@pytest.mark.parametrize("hours", [0.5, 5])
def test_a_long_drill_is_charted_to_its_end(hours):
    seen = course(DRAIN, {"us": 100}, {0: "eu"}, Times(restored=2.0))
    samples = [replace(seen.samples[0], at=90.0 + at, ok=False) for at in range(int(hours * 3600))]
    found = build_drill_report(replace(seen, samples=samples), Outcome.PASSED, "")
    assert sum(each.failed for each in found.seconds) == len(samples)
    assert len(found.seconds) <= 3600
    assert sum(each.served.failed for each in found.traffic.intervals) == len(samples)
    assert len(found.traffic.intervals) <= 125
