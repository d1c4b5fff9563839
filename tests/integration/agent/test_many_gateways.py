# SPDX-License-Identifier: Apache-2.0
"""One agent with fifty gateways, each a raw client with a connection of its own."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import grpc
import pytest
from envoy.config.core.v3.health_check_pb2 import UNHEALTHY
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE
from tests.integration.agent.stage import PORTS, WEB, Stage, stage
from tests.support.gateway_world import service_document
from tests.support.xds_client import DEADLINE_S, UNLIMITED, RawStream, open_stream

pytestmark = pytest.mark.integration

COUNT = 50
HOST, LATER_HOST = "web.shop.example.com", "later.shop.example.com"
OPTIONS = [
    *UNLIMITED,
    ("grpc.ssl_target_name_override", "agent.gtm.internal"),
    ("grpc.use_local_subchannel_pool", 1),
]


class Gateway:
    """Accepts and keeps all that it is sent."""

    def __init__(self, address: str, stream: RawStream) -> None:
        self.address = address
        self._stream = stream
        self._held: dict[str, dict[str, bytes]] = {}

    async def ask(self) -> None:
        for type_url in (CLUSTER, ENDPOINT, LISTENER, ROUTE):
            await self._stream.send(type_url, ["*"])

    async def follow_until(self, condition: Callable[[Gateway], bool]) -> None:
        while not condition(self):
            response = await self._stream.receive()
            held = self._held.setdefault(response.type_url, {})
            held.update({one.name: one.resource.value for one in response.resources})
            for name in response.removed_resources:
                held.pop(name, None)
            await self._stream.ack(response)

    def mentions(self, type_url: str, text: str) -> bool:
        return any(text.encode() in body for body in self._held.get(type_url, {}).values())

    def sends_to(self) -> set[int]:
        """The ports of all endpoints that aren't down."""
        found = [ClusterLoadAssignment.FromString(body) for body in self._held.get(ENDPOINT, {}).values()]
        groups = [group for one in found for group in one.endpoints]
        endpoints = [one for group in groups for one in group.lb_endpoints if one.health_status != UNHEALTHY]
        return {one.endpoint.address.socket_address.port_value for one in endpoints}


@asynccontextmanager
async def gateways(eu: Stage) -> AsyncIterator[list[Gateway]]:
    """An agent for fifty gateways, and all of them connected."""
    sites = eu.write_gateways(COUNT)
    credentials = grpc_channel_credentials(eu.pki.gateway("eu"))
    async with eu.agent(), AsyncExitStack() as stack:
        made = []
        for name, address in sites.items():
            channel = await stack.enter_async_context(grpc.aio.secure_channel(eu.xds, credentials, OPTIONS))
            await asyncio.wait_for(channel.channel_ready(), DEADLINE_S)
            opened = open_stream(eu.xds, delta=True, node_id=name, channel=channel)
            made.append(Gateway(address, await stack.enter_async_context(opened)))
            await made[-1].ask()
        yield made


async def test_every_change_reaches_each_of_fifty_gateways(tmp_path: Path) -> None:
    async with stage(tmp_path) as eu, eu.manager() as manager, gateways(eu) as all_of_them:
        first, second = (backend.port for backend in eu.backends)

        async def all_until(what: str, condition: Callable[[Gateway], bool]) -> None:
            began = time.monotonic()
            async with asyncio.timeout(DEADLINE_S):
                await asyncio.gather(*(one.follow_until(condition) for one in all_of_them))
            print(f"{what}: {time.monotonic() - began:.3f} s")

        await all_until("own listeners", lambda one: one.mentions(LISTENER, one.address))
        await all_until("routes", lambda one: one.mentions(ROUTE, HOST))
        await all_until("endpoints", lambda one: {first, second} <= one.sends_to())
        eu.backends[0].status = 503
        await all_until("an endpoint is down", lambda one: {first, second} & one.sends_to() == {second})
        eu.backends[0].status = 200
        await all_until("it is back", lambda one: {first, second} <= one.sends_to())
        document = service_document(str(WEB), [HOST, LATER_HOST], spec={"ports": PORTS})
        await manager.store.commit((), [Put(keys.document(document.key), encode(document))])
        await all_until("a further host", lambda one: one.mentions(ROUTE, LATER_HOST))
