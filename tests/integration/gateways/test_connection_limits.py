# SPDX-License-Identifier: Apache-2.0
"""Idle public connections leave room for the callers inside the fleet."""

import asyncio
import resource
import socket
from contextlib import ExitStack

import pytest

from gtm.xds.gateway.overload_manager import BYTES_PER_CONNECTION, MIN_MEMORY_LIMIT_BYTES
from tests.integration.gateways.mesh import ask
from tests.support.gateway_world import route
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


async def test_idle_public_connections_do_not_block_internal_listeners(mesh, session):
    eu, limit = mesh.sites["eu"], MIN_MEMORY_LIMIT_BYTES // BYTES_PER_CONNECTION
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * limit), hard))
    await eu.envoy.kill()
    eu.memory_limit_bytes = MIN_MEMORY_LIMIT_BYTES
    await eu.start_envoy()
    await eu.envoy.wait_listening("egress", "ingress", "public")
    mesh.route("shop/web", route("eu", {"eu": 100}), route("us", {"eu": 100}))
    await mesh.settle()

    async def rejects_connections():
        return "overflow" in await eu.envoy.get("/stats?usedonly&filter=downstream_.*cx_overflow")

    with ExitStack() as stack:
        for _ in range(limit + 10):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            await asyncio.get_running_loop().sock_connect(client, (eu.address, eu.ports["public"]))
        await until_answered(rejects_connections)
        for caller in mesh.sites.values():
            assert (await ask(session, caller))[0] == 200
