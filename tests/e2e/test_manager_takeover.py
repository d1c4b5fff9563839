# SPDX-License-Identifier: Apache-2.0
"""Agents spread over the managers, and neither a takeover nor the move back loses a request."""

import aiohttp
import pytest

from gtm.health.write_order import rank_by_affinity
from tests.e2e.test_intent import home
from tests.e2e.test_rollouts import traffic
from tests.e2e.world import MARKS, eventually

pytestmark = [*MARKS, pytest.mark.faults, pytest.mark.timeout(600)]


async def agents_of(manager):
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://{manager.health_address}/metrics") as response,
    ):
        lines = (await response.text()).splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("gtm_xds_server_streams{"))


async def test_traffic_can_be_moved_during_a_takeover_and_no_request_fails(lab):
    managers = {each.name: each for each in lab.topology.managers}
    owners = [rank_by_affinity(managers, cluster.name)[0] for cluster in lab.topology.clusters]
    lost, survivor = rank_by_affinity(managers, "ap")

    async def is_balanced():
        return all([await agents_of(each) == owners.count(name) for name, each in managers.items()])

    async def has_left_ap():
        return "ap" not in await lab.clusters_called("ap", "web.shop.global", 20)

    await lab.reached()
    await eventually(is_balanced, "each agent is at its first-ranked manager", timeout_s=200)
    async with traffic(lab) as counts:
        await lab.lab.processes.kill(lost, with_descendants=True)
        try:
            drained = await lab.gtm("drain", "ap", "--reason", "test", "--for", "5m", "--step", "100%")
            assert drained.code == 0, drained.out + drained.err
            await eventually(has_left_ap, "ap's gateways get the drain from the other manager")
            assert await agents_of(managers[survivor]) == len(owners)
        finally:
            await lab.lab.start_manager(lost)
            await lab.gtm("undrain", "ap")
        await eventually(is_balanced, "the agents have moved back", timeout_s=200)
    assert counts
    assert counts.keys() <= {"v1", "v2"}, f"requests failed: {counts}"
    await eventually(lambda: home(lab, "ap"), "ap is back at full share")
