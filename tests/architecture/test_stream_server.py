# SPDX-License-Identifier: Apache-2.0
"""The tests' own TCP servers leave no socket open. A leaked socket would fail a later, unrelated test."""

import asyncio
import os
import socket

import pytest

from tests.support.tcp_proxy import TcpProxy


@pytest.mark.parametrize("loop_iterations", range(12))
def test_a_proxy_closes_a_connection_that_arrives_just_before_it_stops(loop_iterations):
    async def connect_and_stop(target, client):
        async with TcpProxy(f"127.0.0.1:{target.getsockname()[1]}") as proxy:
            client.connect(("127.0.0.1", int(proxy.endpoint.rpartition(":")[2])))
            for _ in range(loop_iterations):
                await asyncio.sleep(0)

    with socket.create_server(("127.0.0.1", 0)) as target, socket.socket() as client:
        open_files = len(os.listdir("/proc/self/fd"))
        asyncio.run(connect_and_stop(target, client))
        assert len(os.listdir("/proc/self/fd")) == open_files
