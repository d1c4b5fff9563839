# SPDX-License-Identifier: Apache-2.0
"""A raw ADS client. It sends only the requests and acknowledgements that the test specifies."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import grpc
from envoy.config.core.v3 import base_pb2
from envoy.service.discovery.v3 import ads_pb2_grpc, discovery_pb2
from google.rpc import status_pb2

DEADLINE_S = 90.0
UNLIMITED = [("grpc.max_receive_message_length", -1)]


def node(
    node_id: str = "test", metadata: Mapping[str, str] | None = None, features: Iterable[str] = ()
) -> Any:
    """A Node with string metadata."""
    message = base_pb2.Node(id=node_id, client_features=features)
    for key, value in (metadata or {}).items():
        message.metadata.fields[key].string_value = value
    return message


class RawStream:
    """One open stream of either variant; the node goes with the first request only."""

    def __init__(self, call: Any, first_node: Any, *, delta: bool) -> None:
        self.call = call
        self.delta = delta
        self._node = first_node

    async def send(self, type_url: str, names: Iterable[str] = (), **fields: Any) -> None:
        """One request. `names` are resource_names, or for delta the subscribed ones."""
        if self._node is not None:
            fields["node"] = self._node
            self._node = None
        if self.delta:
            request = discovery_pb2.DeltaDiscoveryRequest(
                type_url=type_url, resource_names_subscribe=list(names), **fields
            )
        else:
            request = discovery_pb2.DiscoveryRequest(type_url=type_url, resource_names=list(names), **fields)
        await self.call.write(request)

    async def ack(self, response: Any, names: Iterable[str] = (), **fields: Any) -> None:
        """Accept a response; for state of the world `names` repeat the subscription."""
        if not self.delta:
            fields.setdefault("version_info", response.version_info)
        await self.send(response.type_url, names, response_nonce=response.nonce, **fields)

    async def nack(self, response: Any, message: str, names: Iterable[str] = (), **fields: Any) -> None:
        """Reject a response with a NACK."""
        error = status_pb2.Status(code=3, message=message)
        await self.send(response.type_url, names, response_nonce=response.nonce, error_detail=error, **fields)

    async def receive(self) -> Any:
        """The next response; TimeoutError after the deadline, EOFError at the stream's end."""
        async with asyncio.timeout(DEADLINE_S):
            response = await self.call.read()
        if response is grpc.aio.EOF:
            raise EOFError(f"{await self.call.code()}: {await self.call.details()}")
        return response

    async def end(self) -> grpc.StatusCode:
        """The status code with which the server ended the stream."""
        async with asyncio.timeout(DEADLINE_S):
            code: grpc.StatusCode = await self.call.code()
        return code


@asynccontextmanager
async def open_stream(
    target: str,
    *,
    delta: bool,
    node_id: str = "test",
    metadata: Mapping[str, str] | None = None,
    features: Iterable[str] = (),
    channel: grpc.aio.Channel | None = None,
) -> AsyncIterator[RawStream]:
    """A stream over its own plaintext channel, or over the given one."""
    owns_channel = channel is None
    channel = channel or grpc.aio.insecure_channel(target, options=UNLIMITED)
    stub = ads_pb2_grpc.AggregatedDiscoveryServiceStub(channel)
    call = (stub.DeltaAggregatedResources if delta else stub.StreamAggregatedResources)()
    try:
        yield RawStream(call, node(node_id, metadata, features), delta=delta)
    finally:
        call.cancel()
        if owns_channel:
            await channel.close(None)
