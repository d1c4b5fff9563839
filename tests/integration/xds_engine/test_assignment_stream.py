# SPDX-License-Identifier: Apache-2.0
"""The manager's push stream, with the agent's real client."""

import pytest

from gtm.model.ids import Position
from gtm.xds.resource import CLUSTER
from gtm.xds.server.assignment_stream import ACK_EVERY
from tests.integration.xds_engine.harness import VIEW, Harness
from tests.integration.xds_engine.test_client import Holder, assigned, assignment, at, following, new_client
from tests.support.envoy import eventually
from tests.support.tcp_proxy import TcpProxy

pytestmark = pytest.mark.integration


@pytest.fixture
async def manager():
    harness = Harness(use_assignment_streams=True)
    await harness.start()
    harness.board.publish(VIEW, assignment(1, a="1"))
    yield harness
    await harness.server.stop()
    assert not harness.statuses.all, "the agent got Envoy's kind of stream"


async def test_additions_changes_and_removals_arrive_whole_with_few_acks(manager):
    holder = Holder()
    async with following(new_client(manager.target), holder):
        await holder.until(at(1))
        for revision in range(2, 3 * ACK_EVERY + 1):
            sent = assigned(Position(1, revision), {f"n{revision // 3}": "1", "a": str(revision)})
            manager.board.publish(VIEW, sent)
            assert await holder.until(at(revision)) == sent
        await eventually(lambda: manager.total("gtm_xds_server_ack_seconds_count") == 3, "three ACKs")
        assert manager.total("gtm_xds_server_streams") == len(manager.seen) == 1


async def test_an_agent_that_reconnects_gets_only_the_differences(manager):
    held = assignment(1, a="1")
    holder, client = Holder(position=held.position), new_client(manager.target, initial=held)
    async with following(client, holder):
        await eventually(lambda: client.status.connected, "the manager serves")
        manager.board.publish(VIEW, assignment(2, a="1", b="1"))
        await holder.until(at(2))
        manager.server.disconnect_clients("test")
        manager.board.publish(VIEW, assignment(3, b="1"))
        assert set((await holder.until(at(3))).of(CLUSTER)) == {"b"}
    assert [each.position.revision for each in holder.taken] == [2, 3]
    assert len(manager.seen) == 2


async def test_a_stalled_agent_skips_to_the_latest_assignment_and_delays_no_other(manager):
    holder, other = Holder(), Holder()
    async with (
        TcpProxy(manager.target) as link,
        following(new_client(link.endpoint), holder),
        following(new_client(manager.target), other),
    ):
        await holder.until(at(1))
        link.stall()
        for revision in range(2, 101):
            manager.board.publish(VIEW, assignment(revision, a=str(revision)))
            await other.until(at(revision))
        link.flow()
        await holder.until(at(100))
    assert len(holder.taken) <= 2 * ACK_EVERY + 1


async def test_a_rejected_assignment_is_counted_and_the_next_one_arrives(manager):
    holder = Holder()
    async with following(new_client(manager.target), holder):
        await holder.until(at(1))
        holder.refuse = True
        manager.board.publish(VIEW, assignment(2, a="2", b="1"))
        await eventually(lambda: manager.total("gtm_xds_server_nacks_total") == 1, "the NACK")
        holder.refuse = False
        manager.board.publish(VIEW, assignment(3, a="3", b="1"))
        assert await holder.until(at(3)) == manager.board.get(VIEW)
