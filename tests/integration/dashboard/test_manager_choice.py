# SPDX-License-Identifier: Apache-2.0
"""The local dashboard prefers a manager that has current state."""

from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.api.client import ApiClient

pytestmark = pytest.mark.integration


def manager(number, has_etcd):
    async def respond(_request):
        return web.json_response({"number": number, "etcd_connected": has_etcd})

    return RawTestServer(respond)


@pytest.mark.parametrize(
    ("have_etcd", "chosen"), [((True, True), 0), ((False, False, True), 2), ((False, False), 0)]
)
async def test_the_client_switches_only_to_a_manager_that_is_better(have_etcd, chosen):
    async with AsyncExitStack() as stack:
        servers = [await stack.enter_async_context(manager(*each)) for each in enumerate(have_etcd)]
        addresses = [f"127.0.0.1:{server.port}" for server in servers]
        client = await stack.enter_async_context(ApiClient(addresses, None))
        assert await client.prefer_current_manager() == (chosen != 0)
        assert (await client.get("status"))["number"] == chosen
        assert not await client.prefer_current_manager()
