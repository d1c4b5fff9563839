# SPDX-License-Identifier: Apache-2.0
"""Drills that rehearse a gray failure: their forecast, alerts and expectations."""

import pytest
from msgspec.structs import replace

from gtm.drill.forecast import forecast
from gtm.drill.manager_api import DrillFleetStatus, unexplained_alerts
from gtm.drill.report.build import build_drill_report
from gtm.drill.report.measurements import SampledRequest
from gtm.drill.report.result import Outcome, Times
from gtm.model.document.global_service import Routing
from gtm.model.incident import Incident, IncidentSeverity
from tests.simulation.scripted import ScriptedFleet
from tests.unit.drill.report.test_build import DRAIN, course
from tests.unit.drill.test_forecast import scenario


@pytest.mark.parametrize(
    ("action", "fields", "share"),
    [
        ("shift", "cluster: eu, errorRate: 35%", 5),
        ("shift", "cluster: eu, serviceTime: 200ms", 5),
        ("alert", "cluster: eu, errorRate: 35%", 100),
        ("shift", "errorRate: 35%", 100),
        ("shift", "cluster: eu, errorRate: 1%", 100),
        ("shift", "cluster: eu, errorRate: 35%, status: 404", 100),
        ("shift", "cluster: eu, errorRate: 35%, status: 401", 5),
        ("shift", "cluster: eu, errorRate: 35%, service: other/service", 100),
    ],
)
def test_the_forecast_predicts_a_trickle_only_for_a_fault_that_shifts(action, fields, share):
    routing = Routing.model_validate({"grayFailure": {"action": action, "failureStatuses": [401]}})
    fleet = ScriptedFleet({"eu": "eu", "us": "us", "ap": "ap"}, {"m1": ("eu", "eu")}, routing=routing)
    shares = forecast(fleet.world, scenario(f"backend, {fields}"), is_lab=True).shares
    assert [split["eu"] for label, split in shares.items() if label.endswith("cluster:eu")] == [share]


def test_only_a_backend_fault_explains_an_impaired_cluster_that_the_drill_does_not_name():
    incident = Incident(
        id="impaired/us", kind="impaired", severity=IncidentSeverity.WARNING, summary="", clusters=("us",)
    )
    status = DrillFleetStatus(alarms=("shop/web is impaired in us",), incidents=(incident,))
    assert unexplained_alerts(status, scenario("backend, path: /a, errorRate: 100%"), is_lab=True) == []
    assert unexplained_alerts(status, scenario("drain, cluster: eu"), is_lab=True) == list(status.alarms)


def expectations(*, gateways_at, dns_at):
    """From 100 on, eu fails a third of shop/web. Each plane keeps a trickle from its given time."""
    samples = []
    for number in range(9000, 12000):
        at = number / 100
        for kind, shift_at in (("call", gateways_at), ("dns", dns_at)):
            cluster = "eu" if at < shift_at or number % 20 == 0 else "us"
            ok = kind == "dns" or at < 100 or cluster == "us" or number % 3 > 0
            samples.append(
                SampledRequest(at=at, kind=kind, label="shop/web from cluster:x", ok=ok, clusters=(cluster,))
            )
        samples.append(
            SampledRequest(at=at, kind="call", label="shop/other from cluster:x", ok=True, clusters=("eu",))
        )
    expect = "expect: {shifted: 10s, failedShareAfterShift: 5%}"
    spec = scenario("backend, cluster: eu, service: shop/web, errorRate: 35%", expect)
    seen = replace(course(DRAIN, {}, {0: "eu"}, Times(restored=1.0)), spec=spec, samples=samples)
    report = build_drill_report(seen, Outcome.PASSED, "")
    assert (report.seconds[-1].on_target < 10) == (gateways_at < 120), "the chart omits shop/other"
    assert (report.times.dns, report.times.moved_99) == (None, None), "a trickle never leaves"
    return [each.holds for each in report.expectations]


def test_a_shift_counts_only_when_both_planes_have_moved_in_time():
    assert expectations(gateways_at=105, dns_at=105) == [True, True]
    assert expectations(gateways_at=105, dns_at=115) == [False, True]
    assert expectations(gateways_at=105, dns_at=999) == [False, False]
    assert expectations(gateways_at=999, dns_at=105) == [False, False]
