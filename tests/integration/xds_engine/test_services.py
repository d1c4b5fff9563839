# SPDX-License-Identifier: Apache-2.0
"""One stream a type: all services, both variants, raw and with a real Envoy."""

from pathlib import Path

import aiohttp
import grpc
import pytest
from envoy.service.discovery.v3 import discovery_pb2
from envoy.service.runtime.v3 import rtds_pb2
from google.protobuf import json_format

from gtm.model.ids import Position
from gtm.xds.resource import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    ROUTE,
    RUNTIME,
    SECRET,
    Resource,
    make_resource,
    make_snapshot,
)
from tests.integration.xds_engine.config import cluster, endpoints, listener, own_stream, route, snapshot
from tests.integration.xds_engine.harness import VIEW, backend, running, until_answered
from tests.integration.xds_engine.proxy import run_proxy
from tests.support.ports import free_port
from tests.support.xds_client import RawStream, node

pytestmark = pytest.mark.integration
both = pytest.mark.parametrize("delta", [True, False], ids=["delta", "sotw"])
TYPES = (CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, RUNTIME)
SERVICES = {
    CLUSTER: ("cluster.v3.Cluster", "Clusters"),
    ENDPOINT: ("endpoint.v3.Endpoint", "Endpoints"),
    LISTENER: ("listener.v3.Listener", "Listeners"),
    ROUTE: ("route.v3.Route", "Routes"),
    SECRET: ("secret.v3.Secret", "Secrets"),
    RUNTIME: ("runtime.v3.Runtime", "Runtime"),
}


def open_single(channel: grpc.aio.Channel, type_url: str, *, delta: bool) -> RawStream:
    """A stream of one type's own service."""
    service, noun = SERVICES[type_url]
    kind = "Delta" if delta else "Stream"
    request = discovery_pb2.DeltaDiscoveryRequest if delta else discovery_pb2.DiscoveryRequest
    response = discovery_pb2.DeltaDiscoveryResponse if delta else discovery_pb2.DiscoveryResponse
    call = channel.stream_stream(
        f"/envoy.service.{service}DiscoveryService/{kind}{noun}",
        request_serializer=request.SerializeToString,
        response_deserializer=response.FromString,
    )()
    return RawStream(call, node("n1"), delta=delta)


@both
@pytest.mark.parametrize("type_url", TYPES, ids=lambda url: url.rpartition(".")[2])
async def test_point_02_a_per_type_service_accepts_a_request_without_a_type_url(
    type_url: str, delta: bool
) -> None:
    async with running() as harness, grpc.aio.insecure_channel(harness.target) as channel:
        harness.board.publish(VIEW, make_snapshot(Position(1, 1), [Resource(type_url, "x", "1", b"")]))
        stream = open_single(channel, type_url, delta=delta)
        await stream.send("", ["x"])
        response = await stream.receive()
        assert response.type_url == type_url
        assert len(response.resources) == 1
        await stream.ack(response, ["x"] if not delta else [])
        await harness.statuses.until("n1", lambda status: status.acked_by_type.get(type_url) == {"x": "1"})
        stream.call.cancel()


@both
async def test_another_type_on_a_types_own_stream_is_an_invalid_argument(delta: bool) -> None:
    async with running() as harness, grpc.aio.insecure_channel(harness.target) as channel:
        stream = open_single(channel, SECRET, delta=delta)
        await stream.send(CLUSTER, ["x"])
        assert await stream.end() is grpc.StatusCode.INVALID_ARGUMENT
        assert "is for" in await stream.call.details()


@both
async def test_a_clients_streams_add_up_to_one_status(delta: bool) -> None:
    async with running() as harness, grpc.aio.insecure_channel(harness.target) as channel:
        both_types = [Resource(kind, "x", "1", b"") for kind in (SECRET, ROUTE)]
        harness.board.publish(VIEW, make_snapshot(Position(1, 1), both_types))
        streams = [open_single(channel, kind, delta=delta) for kind in (SECRET, ROUTE)]
        for stream in streams:
            await stream.send("", ["x"])
            await stream.ack(await stream.receive(), ["x"] if not delta else [])
        held = {SECRET: {"x": "1"}, ROUTE: {"x": "1"}}
        await harness.statuses.until("n1", lambda status: status.acked_by_type == held)
        streams[0].call.cancel()
        await harness.statuses.until("n1", lambda status: status.acked_by_type.keys() == {ROUTE})
        assert harness.statuses.latest["n1"].connected
        streams[1].call.cancel()
        await harness.statuses.until("n1", lambda status: not status.connected)
        assert harness.server.status() == {}


@both
async def test_envoy_is_configured_over_one_stream_per_type(tmp_path: Path, delta: bool) -> None:
    async with (
        running() as harness,
        backend("one") as one,
        backend("two") as two,
        aiohttp.ClientSession() as http,
        run_proxy(tmp_path, harness.port, delta=delta, node_id="gw", aggregated=False) as proxy,
    ):
        port, source = free_port(), own_stream(delta=delta)
        layer = json_format.ParseDict({"name": "settings", "layer": {"gtm.answer": 42}}, rtds_pb2.Runtime())
        standing = (
            cluster("c", source=source),
            listener("web", port, "web", source=source),
            route("web", "c"),
            make_resource(RUNTIME, "settings", layer),
        )
        harness.board.publish(VIEW, snapshot(1, *standing, endpoints("c", one)))
        await until_answered(http, port, "one")
        harness.board.publish(VIEW, snapshot(2, *standing, endpoints("c", two)))
        await until_answered(http, port, "two")
        wanted = {CLUSTER, ENDPOINT, LISTENER, ROUTE, RUNTIME}
        await harness.statuses.until("gw", lambda status: status.synced_version_by_type.keys() >= wanted)
        runtime = await proxy.admin("/runtime?format=json")
        assert runtime["entries"]["gtm.answer"]["final_value"] == "42"
        assert harness.metric("gtm_xds_server_streams", variant="delta" if delta else "sotw") == 5
