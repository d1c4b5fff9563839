# SPDX-License-Identifier: Apache-2.0
"""A client that falls silent without a word is let go, however its machine keeps the connection open."""

import asyncio
import signal
import sys

import pytest

from gtm.xds.resource import PUSH_ORDER
from tests.integration.xds_engine.harness import VIEW, Harness
from tests.integration.xds_engine.test_client import Holder, assignment, at, following, new_client
from tests.support.waiting import until

pytestmark = pytest.mark.integration

CLIENT = """
import asyncio, sys
from prometheus_client import CollectorRegistry
from gtm.xds.assignment.client import AssignmentClient
client = AssignmentClient(sys.argv[1:], None, "", "eu", CollectorRegistry())
asyncio.run(client.run(lambda _: None, lambda: None))
"""


async def test_a_frozen_client_is_found_out_by_its_silence() -> None:
    manager = Harness()
    manager.board.publish(VIEW, assignment(1, a="1"))
    await manager.start()
    client = await asyncio.create_subprocess_exec(sys.executable, "-c", CLIENT, manager.target)
    try:
        await manager.statuses.until(
            "eu", lambda status: len(status.synced_version_by_type) == len(PUSH_ORDER)
        )
        client.send_signal(signal.SIGSTOP)
        # At most 15 s until the next ping, plus its 30 s timeout. The default timeout of gRPC is 60 s.
        await until(lambda: not manager.statuses.latest["eu"].connected, 55.0)
    finally:
        client.kill()
        await client.wait()
        await manager.server.stop()


SERVER = """
import asyncio, sys
from tests.integration.xds_engine.harness import VIEW, Harness
from tests.integration.xds_engine.test_client import Holder, assignment, at, following, new_client
async def main():
    manager = Harness()
    manager.board.publish(VIEW, assignment(1, a="1"))
    await manager.start()
    print(manager.target, flush=True)
    await asyncio.Event().wait()
asyncio.run(main())
"""


async def test_a_frozen_manager_is_left_for_another() -> None:
    frozen = await asyncio.create_subprocess_exec(
        sys.executable, "-c", SERVER, stdout=asyncio.subprocess.PIPE
    )
    assert frozen.stdout is not None
    line = b""
    while not line.startswith(b"127."):
        line = await frozen.stdout.readline()
    target = line.decode().strip()
    try:
        holder, client = Holder(), new_client(target)
        async with following(client, holder):
            await holder.until(at(1))
            frozen.send_signal(signal.SIGSTOP)
            await until(lambda: not client.status.connected, 30.0)
    finally:
        frozen.kill()
        await frozen.wait()
