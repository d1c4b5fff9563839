# SPDX-License-Identifier: Apache-2.0
"""Stored health counts as current only while etcd is reachable."""

import pytest

from gtm.control.diagnostics.doctor import DoctorInput, find_risks
from gtm.control.views.fleet import gateway_views
from gtm.model.impairment import Impairment, ImpairmentState
from gtm.model.ledger import ServiceLedger
from gtm.model.persistent_map import Map
from gtm.model.report import GatewayStatus
from gtm.model.signals import Signal
from gtm.routing.simulation.scenarios import settle_and_plan
from tests.support.alert_lines import alarms
from tests.support.fleet_records import WEB
from tests.support.single_active_fleet import failing, fleet, silent


def troubled_fleet():
    signals = Map({WEB: Map(eu=Signal(attempts=100, errors=50, window_s=5))})
    world, result = settle_and_plan(None, silent(failing(fleet(), "eu"), "ap"))
    return world.evolve(signals=signals), result.plan


def test_incidents_claim_no_current_effect_without_etcd():
    world, plan = troubled_fleet()
    current = alarms(world, plan, world.clock, etcd_connected=True)
    outage, *stored = alarms(world, plan, world.clock, etcd_connected=False)
    assert "in the last 5 s. Health checks pass" in str(current)
    assert "(last known)" not in str([outage, *current])
    assert len(stored) == len(current) == 3
    assert all("(last known)" in text and "Health checks pass" not in text for text in stored)


def test_an_ordinary_service_is_not_called_single_active():
    world, plan = troubled_fleet()
    assert "no other cluster is clearly healthier" in str(
        alarms(world, plan, world.clock, etcd_connected=True)
    )


@pytest.mark.parametrize(
    ("cluster", "record", "reaction"),
    [
        ("eu", Impairment(since=-60), "gtm is still confirming that eu is worse than the other clusters"),
        (
            "us",
            Impairment(state=ImpairmentState.IMPAIRED, percent=20),
            "gtm has shifted traffic away from us",
        ),
    ],
)
def test_failing_requests_name_a_pending_or_earlier_shift(cluster, record, reaction):
    world, plan = troubled_fleet()
    world = world.evolve(service_ledgers=Map({WEB: ServiceLedger(impaired={cluster: record})}))
    text = str(alarms(world, plan, world.clock, etcd_connected=True))
    assert reaction in text
    assert "gtm shifts no traffic" not in text


@pytest.mark.parametrize("is_connected", [True, False])
def test_the_doctor_marks_stored_health(is_connected):
    world, _ = troubled_fleet()
    risks = find_risks(
        DoctorInput(world=world, now_s=world.clock, heartbeat_s=1, etcd_connected=is_connected)
    )
    assert {"(last known)" in risk.message for risk in risks if risk.kind == "health"} == {not is_connected}


@pytest.mark.parametrize("is_connected", [True, False])
def test_the_doctor_advises_a_switchover_only_while_etcd_is_reachable(is_connected):
    world, _ = troubled_fleet()
    risks = find_risks(
        DoctorInput(world=world, now_s=world.clock, heartbeat_s=1, etcd_connected=is_connected)
    )
    advice = " ".join(risk.fix for risk in risks if risk.kind == "health")
    assert ("gtm switchover" in advice) == is_connected
    assert ("restore etcd first" in advice.lower()) != is_connected


def test_a_disconnected_gateway_is_marked():
    world = fleet().evolve(gateways=Map(eu=Map(gw=GatewayStatus(connected=False))))
    assert "last known" in gateway_views(world, {}, etcd_connected=False)[0].why
