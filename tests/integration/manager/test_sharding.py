# SPDX-License-Identifier: Apache-2.0
"""Agents move to their first-ranked manager, but never to one that cannot serve them."""

from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from gtm.health.write_order import rank_by_affinity
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.manager.outputs import xds
from gtm.manager.outputs.sharding import live_managers
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm.xds.assignment import placement
from tests.integration.manager.stage import WEB, agent, running
from tests.support.records import report
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until

pytestmark = pytest.mark.integration

OWNER, SECOND, THIRD = rank_by_affinity(["m1", "m2", "m3"], "us")


def manager(stage, name, **changes):
    return stage.node(name, dns=None, **changes)


async def follows_a_change(stage, line, healthy):
    changed = Put(keys.service_report("eu", WEB), codec.encode(report(healthy, 4)))
    revision = (await stage.store.commit([], [changed])).revision
    await until(lambda: line.taken[-1].position.revision >= revision)


async def stays_through_two_searches(line, door):
    """Open the way to the first-ranked manager, and check that the agent looks at it but stays."""
    await line.first()
    served, before, door.refuse = line.client.status, door.connections, False
    await until(lambda: door.connections > before + 2)
    assert line.client.status == served


async def test_an_agent_moves_to_a_new_manager_and_the_next_ranked_one_takes_over(stage):
    owner, second, third = (manager(stage, name) for name in (OWNER, SECOND, THIRD))
    async with running(third), agent(stage, "us", [owner, second, third], rebalance_interval_s=0.05) as line:
        await line.first()
        async with running(second):
            async with running(owner):
                await until(lambda: line.client.status.manager_address == owner.xds)
                await follows_a_change(stage, line, 0)
                order = [second.xds, third.xds, owner.xds]
                await until(lambda: line.client._rebalancer.takeover_order(owner.xds) == order)
            await until(lambda: line.client.status.manager_address == second.xds)
            await follows_a_change(stage, line, 4)
    positions = [each.position for each in line.taken]
    assert positions == sorted(positions)


async def test_an_agent_finds_its_manager_behind_a_load_balancer(stage):
    owner, second = manager(stage, OWNER), manager(stage, SECOND)
    view = xds.assignment_view_name("us")
    async with (
        running(second) as other,
        TcpProxy(second.xds, owner.xds) as balancer,
        agent(stage, "us", [replace(owner, xds=balancer.endpoint)], rebalance_interval_s=0.05) as line,
    ):
        await line.first()
        async with running(owner) as own:
            await until(lambda: own._snapshots.is_watched(view) and not other._snapshots.is_watched(view))
            await follows_a_change(stage, line, 0)


@pytest.mark.own_etcd
async def test_an_agent_does_not_move_to_a_manager_that_has_lost_etcd(stage):
    async with TcpProxy(stage.etcd.endpoints[0]) as link, AsyncExitStack() as stack:
        owner = manager(stage, OWNER, etcd={"endpoints": [link.endpoint], "request_timeout": "1s"})
        second = manager(stage, SECOND)
        own, other = [await stack.enter_async_context(running(each)) for each in (owner, second)]
        await until(lambda: OWNER in live_managers(other.world) and "us" in own.assignment_digests())
        link.stall()
        await until(lambda: not own.connected)
        door = await stack.enter_async_context(TcpProxy(owner.xds))
        door.refuse = True
        targets = [replace(owner, xds=door.endpoint), second]
        line = await stack.enter_async_context(agent(stage, "us", targets, rebalance_interval_s=0.05))
        await stays_through_two_searches(line, door)
        await follows_a_change(stage, line, 0)
        link.flow()
        await until(lambda: line.client.status.manager_address == door.endpoint)


async def test_an_agent_does_not_move_to_a_manager_that_cannot_build_for_it(stage):
    owner, second = manager(stage, OWNER, witness={"heartbeat": "1s"}), manager(stage, SECOND)
    async with running(second) as other, running(owner) as own, TcpProxy(owner.xds) as door:
        door.refuse = True
        own._assignments._build_assignment = lambda *_: (None, ("a bug",))
        async with agent(
            stage, "us", [replace(owner, xds=door.endpoint), second], rebalance_interval_s=0.05
        ) as line:
            await line.first()
            await follows_a_change(stage, line, 0)
            await until(lambda: OWNER in other.world.heartbeats)
            await until(lambda: "us" in (other.world.heartbeats[OWNER].withheld_assignments or ()))
            await stays_through_two_searches(line, door)


async def test_only_agents_may_ask_where_they_belong(stage):
    node = manager(stage, OWNER)
    options = [("grpc.ssl_target_name_override", "manager.gtm.internal")]
    credentials = grpc_channel_credentials(stage.pki.operator())
    async with running(node), grpc.aio.secure_channel(node.xds, credentials, options) as channel:
        for method in (placement.LOCATE, placement.PREPARE):
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await channel.unary_unary(f"/{placement.SERVICE}/{method}")(b"", wait_for_ready=True)
            assert raised.value.code() is grpc.StatusCode.PERMISSION_DENIED
