# SPDX-License-Identifier: Apache-2.0
"""Connections that a server ends when they are old, so that clients spread over the replicas again."""

import time

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position
from gtm.xds.resource import CLUSTER
from gtm.xds.server.grpc_server import XdsServer
from tests.integration.xds_engine.harness import VIEW, Harness
from tests.integration.xds_engine.test_client import Holder, assignment, at, following, new_client
from tests.support.envoy import eventually

pytestmark = pytest.mark.integration

AGE_S = 1.0
RESPONSES = "gtm_xds_server_responses_total"


def ending_old_connections() -> Harness:
    """A harness whose server lets no connection become older than `AGE_S`, and a grace."""
    harness = Harness()
    harness.registry = CollectorRegistry()
    harness.server = XdsServer(
        harness.board,
        view_for_peer=harness.identify,
        on_status=harness.statuses,
        registry=harness.registry,
        position_if_ready=harness.serving,
        max_connection_age_s=AGE_S,
    )
    return harness


async def test_a_client_whose_connection_became_too_old_comes_back_and_is_sent_nothing_again() -> None:
    manager = ending_old_connections()
    manager.board.publish(VIEW, assignment(1, a="1"))
    await manager.start()
    try:
        holder, client = Holder(), new_client(manager.target)
        began_s = time.monotonic()
        async with following(client, holder):
            held = await holder.until(at(1))

            # The third connection shows that the second has had its whole life to send something.
            await eventually(lambda: len(manager.seen) >= 3, "the client came back twice")
            assert time.monotonic() - began_s >= 2 * 0.9 * AGE_S
            assert manager.seen[-1][1].snapshot_position == held.position == Position(1, 1)
            assert [
                manager.metric(RESPONSES, type=name) for name in ("Cluster", "ClusterLoadAssignment")
            ] == [1, 1]

            manager.board.publish(VIEW, assignment(2, a="1", b="1"))
            assert set((await holder.until(at(2))).of(CLUSTER)) == {"a", "b"}
        assert [snapshot.position.revision for snapshot in holder.taken] == [1, 2]
    finally:
        await manager.server.stop()
