# SPDX-License-Identifier: Apache-2.0
"""Random request sequences against the real server: each client converges on its subscribed resources."""

import asyncio
import random
from typing import Any

import grpc
import pytest
from envoy.config.cluster.v3 import cluster_pb2
from google.rpc import status_pb2

from gtm.model.ids import Position
from gtm.xds.protocol.subscription import ParsedXdsRequest, Variant
from gtm.xds.resource import CLUSTER, SECRET, Resource, make_snapshot
from tests.integration.xds_engine.harness import DEADLINE_S, VIEW, Harness, running
from tests.support.effort import tries
from tests.support.xds_client import RawStream, open_stream
from tests.support.xds_model import BAD, ClientModel
from tests.unit.xds.protocol.dialogue import resource

pytestmark = pytest.mark.integration

NAMES = "abc"
STEPS = 25
QUIET_S = 0.5
"""Longer than a response is held up by anything."""


class Wanderer:
    """One client and what it is served; all it does is drawn by `draw`."""

    def __init__(self, harness: Harness, variant: Variant, type_url: str, draw: random.Random) -> None:
        self.model = ClientModel(variant, type_url)
        self.content: dict[str, str] = {}
        self._harness = harness
        self._delta = variant is Variant.DELTA
        self._draw = draw
        self._revision = 0
        self._unread: asyncio.Queue[Any] = asyncio.Queue()

    def publish(self) -> None:
        self._revision += 1
        names = self._draw.sample(NAMES, self._draw.randint(0, len(NAMES)))
        self.content = {name: self._draw.choice(("1", "2", BAD)) for name in names}
        resources = [self._resource(name, version) for name, version in self.content.items()]
        self._harness.board.publish(VIEW, make_snapshot(Position(1, self._revision), resources))

    def _resource(self, name: str, version: str) -> Resource:
        if self.model.type_url == CLUSTER:
            return resource(CLUSTER, name, version)
        return Resource(self.model.type_url, name, version, f"{name} {version}".encode())

    async def live(self) -> None:
        """A few streams one after the other, until all is said on the last."""
        self.publish()
        first = self.model.open(self._some_names())
        for is_last in (False, False, True):
            async with open_stream(self._harness.target, delta=self._delta) as stream:
                self._unread = asyncio.Queue()
                hearing = asyncio.create_task(_hear(stream, self._unread))
                await self._send(stream, first)
                await self._wander(stream, hearing)
                if is_last:
                    await self._settle(stream)
                hearing.cancel()
                await asyncio.wait({hearing})
            first = self.model.reopen()

    def _some_names(self) -> frozenset[str]:
        return frozenset(self._draw.sample([*NAMES, "*"], self._draw.randint(0, 3)))

    async def _wander(self, stream: RawStream, hearing: asyncio.Task[None]) -> None:
        for _ in range(STEPS):
            match self._draw.choice(("publish", "want", "ask_again", "read", "read", "pause")):
                case "publish":
                    self.publish()
                case "want":
                    await self._send(stream, self.model.want(self._some_names()))
                case "ask_again":
                    await self._send(stream, self.model.ask_again(self._draw.choice(NAMES)))
                case "read":
                    await self._read(stream, 0.01)
                case "pause":
                    await asyncio.wait({hearing}, timeout=self._draw.choice((0.0, 0.001, 0.01)))

    async def _settle(self, stream: RawStream) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while await self._read(stream, QUIET_S) or self.model.astray(self.content):
                pass

    async def _read(self, stream: RawStream, within_s: float) -> bool:
        """Whether there was a response to read, or came in this time; it is answered."""
        try:
            async with asyncio.timeout(within_s):
                response = await self._unread.get()
        except TimeoutError:
            return False
        if self._delta:
            versions = {each.name: each.version for each in response.resources}
            version, removed = response.system_version_info, tuple(response.removed_resources)
        else:
            versions = dict(map(_name_and_version, response.resources))
            version, removed = response.version_info, ()
        await self._send(stream, self.model.take(response.nonce, version, versions, removed))
        return True

    async def _send(self, stream: RawStream, request: ParsedXdsRequest | None) -> None:
        if request is None:
            return
        fields: dict[str, Any] = {"response_nonce": request.nonce}
        if request.nack_message is not None:
            fields["error_detail"] = status_pb2.Status(code=3, message=request.nack_message)
        if self._delta:
            fields["resource_names_unsubscribe"] = request.names_to_unsubscribe
            fields["initial_resource_versions"] = request.initial_versions
        else:
            fields["version_info"] = request.version
        await stream.send(request.type_url, request.resource_names, **fields)


async def _hear(stream: RawStream, unread: asyncio.Queue[Any]) -> None:
    while (response := await stream.call.read()) is not grpc.aio.EOF:
        unread.put_nowait(response)


def _name_and_version(packed: Any) -> tuple[str, str]:
    if packed.type_url == CLUSTER:
        cluster = cluster_pb2.Cluster.FromString(packed.value)
        return cluster.name, cluster.alt_stat_name
    name, version = packed.value.decode().split()
    return name, version


@pytest.mark.parametrize("type_url", [CLUSTER, SECRET], ids=["clusters", "secrets"])
@pytest.mark.parametrize("variant", list(Variant))
async def test_any_request_sequence_converges_on_the_subscribed_resources(
    variant: Variant, type_url: str
) -> None:
    async def one(seed: int) -> None:
        # Nothing is sent once more for want of an answer: whatever is forgotten shows.
        async with running(patience_s=3600.0) as harness:
            wanderer = Wanderer(harness, variant, type_url, random.Random(seed))
            try:
                await wanderer.live()
            except TimeoutError:
                pytest.fail(f"seed {seed}: it lacks {wanderer.model.astray(wanderer.content)}")

    await asyncio.gather(*(one(seed) for seed in range(tries(24))))
