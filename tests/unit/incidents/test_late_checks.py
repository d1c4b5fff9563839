# SPDX-License-Identifier: Apache-2.0
"""A witness's late checks reach its heartbeat and its metrics, and become an incident."""

import asyncio

from msgspec.structs import replace

from gtm.installer.incident_baseline import FleetIncidentStatus, PreUpgradeIncidents, new_incident_summaries
from gtm.model.vote import LateChecks
from gtm.monitor.checks import lateness, runner
from gtm.store import keys
from gtm.store.codec import decode
from tests.support.checked_servers import Site
from tests.support.waiting import until_answered
from tests.unit.incidents.test_compute import scripted, settled
from tests.unit.monitor.witness.test_target_checker import store_with, stored, witness


def test_late_checks_are_a_warning_that_stops_no_upgrade():
    world = scripted().world
    beat = replace(world.heartbeats["m1"], late_checks=LateChecks(interval_s=5, fitting_interval_s=30))
    (incident,) = settled(world.evolve(heartbeats=world.heartbeats.set("m1", beat)))
    assert incident.id == "checks-late/m1"
    assert incident.summary == "m1 cannot run its health checks on time"
    assert "interval" not in incident.next_step
    status = FleetIncidentStatus(incidents=(incident,))
    assert new_incident_summaries(status, PreUpgradeIncidents()) == []


async def test_a_witness_reports_checks_that_keep_waiting_for_their_start(monkeypatch):
    run = runner.CheckRunner._run

    async def run_late(self, check):
        await asyncio.sleep(0.06)
        await run(self, check)

    monkeypatch.setattr(runner.CheckRunner, "_run", run_late)
    monkeypatch.setattr(lateness, "_MIN_WAIT_S", 0)
    monkeypatch.setattr(lateness, "WINDOW_S", 1)

    async def reported():
        entry = await stored(store, keys.heartbeat("eu"))
        return bool(entry and decode(entry.key, entry.value).late_checks)

    async with Site().running() as site:
        store = await store_with(site.port)
        async with witness(store) as registry:
            await until_answered(reported)
    assert registry.get_sample_value("gtm_witness_late_checks_total") > 0
