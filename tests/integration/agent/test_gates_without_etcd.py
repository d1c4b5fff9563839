# SPDX-License-Identifier: Apache-2.0
"""A single-active service's agent and gateway restart without etcd, and the status shows what clients get."""

import shutil

import pytest

from gtm.xds.gates.gate import Gate
from gtm.xds.resources.names import LOCAL_ZONE
from tests.integration.agent.test_single_active import served_by
from tests.integration.agent.two_clusters import DB, two_clusters
from tests.integration.manager.stage import Stage, running
from tests.support.tcp_backend import answers
from tests.support.waiting import until, until_answered
from tests.support.webhooks import Receiver, destination

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(600)]


async def test_a_serving_site_stays_open_and_a_rebooted_site_raises_an_incident(tmp_path):
    async with two_clusters(tmp_path) as fleet, Receiver().running() as pager:
        eu, stage = fleet.eu, Stage(fleet.etcd, fleet.pki, tmp_path, fleet.manager.store)
        notifications = {"destinations": [destination(tmp_path, pager.url)], "group_wait": "200ms"}
        xds = {"listen": f"127.0.0.1:{fleet.manager_port}"}
        node = stage.node("m1", dns=None, xds=xds, notifications=notifications)

        async def shows(state):
            rows = (await stage.ask(node))["single_active"]
            return rows[0]["state"].startswith(state)

        await fleet.manager.serve_nobody()
        await fleet.stack.enter_async_context(running(node))
        await fleet.record("eu")
        await served_by("eu", fleet.us.address, fleet.db_port)
        await eu.kill_agent()
        await fleet.etcd.members[0].kill()
        await until_answered(lambda: shows("unknown"), pause_s=0.5)

        shutil.rmtree(eu.directory / "state")
        await eu.start_agent()
        await until_answered(lambda: shows("open"), pause_s=0.5)
        for site in (eu, fleet.us):
            await site.envoy.kill()
            site.envoy = await site.start_envoy()
            await served_by("eu", site.address, fleet.db_port)

        await eu.kill_agent()
        await eu.envoy.kill()
        await eu.start_agent()
        eu.envoy = await eu.start_envoy()
        await until_answered(lambda: shows("closed"), pause_s=0.5)
        await until(lambda: "`gtm switchover shop/db --to eu --fenced us`" in str(pager.accepted))
        await eu.envoy.wait_listening("egress")
        assert await answers(eu.address, fleet.db_port) == ""


@pytest.mark.parametrize("mode", ["manual", "healthCheck"])
async def test_a_successor_opens_a_new_gateway_that_connected_before_the_open_one(tmp_path, mode):
    async with two_clusters(tmp_path) as fleet:
        eu = fleet.eu
        await fleet.set_mode(mode)
        await fleet.record("eu")
        await eu.reports(is_open=True)
        await fleet.us.kill_agent()
        await eu.kill_agent()
        await fleet.etcd.members[0].kill()
        eu.envoy.stop()
        shutil.rmtree(eu.directory / "state")
        await eu.start_agent()
        replacement = await eu.start_envoy("gw.2")
        await replacement.wait_listening("egress")

        async def is_open():
            # The direct hop has a similar name, and is healthy while the gate is still closed.
            gauges = await replacement.counters("gtm-gate.shop.*membership_healthy")
            return gauges.get(f"cluster.{Gate(DB, LOCAL_ZONE).name}.membership_healthy")

        assert not await is_open()
        eu.envoy.cont()
        await until_answered(is_open, pause_s=0.2)
        await eu.envoy.kill()
        await served_by("eu", eu.address, fleet.db_port)
