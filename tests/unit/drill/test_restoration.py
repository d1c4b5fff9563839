# SPDX-License-Identifier: Apache-2.0
"""A drill ends once nothing of its fault is left, although a spillover has changed the shares meanwhile."""

import pytest

from gtm.control.drills.local_runner import InProcessDrillControl
from gtm.drill.restoration import unrestored_routes
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.model.document import Routing
from gtm.model.override import Action, Override
from gtm.store import keys
from tests.simulation.scripted import ScriptedFleet
from tests.support.fleet_records import WEB, report

NEAREST = Routing(strategy="nearest")


class Drill(InProcessDrillControl):
    """Reads a simulated fleet as a manager's drill reads its manager."""

    def __init__(self, fault, cluster, routing=NEAREST):
        self.fleet = ScriptedFleet({"eu": "eu", "us": "us"}, {"m1": ("eu", "eu")}, routing=routing)
        text = f"title: t\nmethod: [{{name: f, provider: {{{fault}, cluster: {cluster}}}}}]"
        self.spec = read_drill_scenario(text).spec
        super().__init__(self.fleet, self.spec, None)

    def set_healthy(self, cluster, count):
        self.fleet.store.put(keys.service_report(cluster, WEB), report(cluster, total=10, healthy=count))
        self.fleet.run(2)

    def drain_and_undrain(self, cluster):
        now = self.fleet.world.clock
        drain = Override(cluster=cluster, action=Action.DRAIN, owner="a", reason="", created_at=now, step=1.0)
        for override in (drain, None):
            self.fleet.override("drill-1", override)
            self.fleet.run(2)


@pytest.mark.parametrize("drained", ["eu", "us"])
@pytest.mark.parametrize(("healthy_before", "healthy_after"), [(5, 10), (10, 5), (5, 6)])
async def test_a_drain_is_restored_after_its_ramp_although_a_spillover_changed(
    drained, healthy_before, healthy_after
):
    drill = Drill("fault: drain", drained)
    drill.set_healthy("eu", healthy_before)
    before = await drill.targets()
    drill.drain_and_undrain(drained)
    drill.set_healthy("eu", healthy_after)
    assert await unrestored_routes(drill, drill.spec, before), "the ramp is not over"
    drill.fleet.run(60)
    assert await drill.targets() != before
    assert await unrestored_routes(drill, drill.spec, before) == []


async def test_a_small_weighted_share_is_not_restored_at_the_start_of_its_ramp():
    drill = Drill("fault: drain", "us", Routing(strategy="weighted", weights={"eu": 90, "us": 10}))
    before = await drill.targets()
    drill.drain_and_undrain("us")
    assert await unrestored_routes(drill, drill.spec, before)


async def test_after_killed_backends_a_spillover_may_end_but_not_start():
    drill = Drill("fault: kill, process: backend", "eu")
    healthy = await drill.targets()
    drill.set_healthy("eu", 5)
    spilling = await drill.targets()
    assert await unrestored_routes(drill, drill.spec, healthy)
    drill.set_healthy("eu", 10)
    assert await unrestored_routes(drill, drill.spec, spilling) == []
