# SPDX-License-Identifier: Apache-2.0
"""A fleet's drill with the default ramp, through a real manager and etcd: a survivor fails its checks."""

import asyncio

import pytest
from msgspec.structs import replace

from gtm.api.drill_client import ApiDrillControl
from gtm.drill.probes import NoLabFaultInjector
from gtm.drill.runner import Runner
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import WEB, running
from tests.support.waiting import until, until_answered

pytestmark = pytest.mark.integration
TEXT = "title: t\nmethod: [{name: d, provider: {fault: drain, cluster: us}}]\nphases: [{hold: 5m}]"


@pytest.mark.parametrize("route", ["drills", "drills/start"])
async def test_the_drained_cluster_returns_without_a_ramp(stage, route):
    """eu loses most endpoints but stays in rotation. Otherwise us would return at once anyway."""
    node = stage.node("m1", dns=None)
    async with running(node) as app, stage.client(node) as client:
        await stage.settled(node)
        control = ApiDrillControl(client, {"text": TEXT, "reason": "test"})
        before = (await control.targets())["shop/web from cluster:us"]
        runner = Runner(control, NoLabFaultInjector(), None, print)
        drill = asyncio.create_task(
            runner.run(read_drill_scenario(TEXT).spec)
            if route == "drills"
            else client.post(route, {"text": TEXT, "reason": "test"})
        )
        await until(lambda: WEB in app.world.service_ledgers and app.world.service_ledgers[WEB].out)
        report = app.world.services[WEB]["eu"]
        failing = replace(report, localities=(replace(report.localities[0], healthy=1),))
        await stage.store.commit([], [Put(keys.service_report("eu", WEB), codec.encode(failing))])

        async def has_ended():
            return (await client.get("drills"))["drills"][0]["outcome"] == "aborted"

        await until_answered(has_ended)
        await drill
        await stage.settled(node)
        assert (await control.targets())["shop/web from cluster:us"] == before == {"us": 100}
        routes = await control.routes("shop/web")
        assert {target.because.reason for each in routes for target in each.targets} >= {"local"}
