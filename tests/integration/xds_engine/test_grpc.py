# SPDX-License-Identifier: Apache-2.0
"""gRPC's own xDS clients (`xds:///`), stricter than Envoy, against the server: that of C++ and Python, that
of Go, which has a stream for each target, and that of Node.js. They share no code."""

import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import api_listener_pb2, listener_pb2
from google.protobuf import any_pb2, json_format

from gtm.xds.gateway.grpc_clients import build_grpc_client_snapshot
from gtm.xds.protocol.subscription import ClientImplementation
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, Resource, make_resource
from tests.integration.xds_engine import grpc_client
from tests.integration.xds_engine.config import cluster, endpoints, route, snapshot
from tests.integration.xds_engine.harness import VIEW, running

pytestmark = pytest.mark.integration

_BROUGHT = Path(__file__).parents[3] / ".cache" / "xds-clients"
_GO, _NODE = _BROUGHT / "grpc", _BROUGHT / "node" / "client.js"


def _needs(client: Path) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not client.exists(), reason="no client: `.ci/setup xds-clients` brings it")


each_client = pytest.mark.parametrize(
    "program",
    [
        pytest.param((sys.executable, str(grpc_client.__file__)), id="python"),
        pytest.param((str(_GO),), id="go", marks=_needs(_GO)),
        pytest.param(("node", str(_NODE)), id="node", marks=_needs(_NODE)),
    ],
)

SERVICE = "svc.global"
DEADLINE_S = 90.0
_TYPES = "type.googleapis.com/envoy.extensions.filters"


def api_listener(name: str, route_name: str) -> Resource:
    """The listener that a gRPC client asks for by its target's name."""
    manager = {
        "@type": f"{_TYPES}.network.http_connection_manager.v3.HttpConnectionManager",
        "rds": {"routeConfigName": route_name, "configSource": {"ads": {}, "resourceApiVersion": "V3"}},
        "httpFilters": [
            {"name": "router", "typedConfig": {"@type": f"{_TYPES}.http.router.v3.Router"}},
        ],
    }
    packed = json_format.ParseDict(manager, any_pb2.Any())
    message = listener_pb2.Listener(name=name, api_listener=api_listener_pb2.ApiListener(api_listener=packed))
    return make_resource(LISTENER, name, message)


def places(name: str, *groups: tuple[int, str, int, int], down: Collection[int] = ()) -> Resource:
    """An assignment from priority, region, weight and port of each; whole priorities may be down."""
    message = endpoint_pb2.ClusterLoadAssignment(cluster_name=name)
    for priority, region, weight, port in groups:
        group = message.endpoints.add(priority=priority)
        group.locality.region = region
        group.load_balancing_weight.value = weight
        one = group.lb_endpoints.add(health_status="UNHEALTHY" if priority in down else "HEALTHY")
        one.endpoint.address.socket_address.address = "127.0.0.1"
        one.endpoint.address.socket_address.port_value = port
    return make_resource(ENDPOINT, name, message)


class Caller:
    """The client's process."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def call(self, service: str = SERVICE) -> str:
        """One call: which backend answered, or the error."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"xds:///{service}\n".encode())
        async with asyncio.timeout(DEADLINE_S):
            line = await self._process.stdout.readline()
        return line.decode().strip()

    async def until(self, answer: str, service: str = SERVICE) -> list[str]:
        """Call until this is the answer; all other answers on the way."""
        others = []
        async with asyncio.timeout(DEADLINE_S):
            while (heard := await self.call(service)) != answer:
                others.append(heard)
        return others


@asynccontextmanager
async def grpc_backend(name: str) -> AsyncIterator[int]:
    """A gRPC server that answers its name; yields its port."""

    async def answer(_request: bytes, _context: Any) -> bytes:
        return name.encode()

    _, service, method = grpc_client.METHOD.split("/")
    handlers = {method: grpc.unary_unary_rpc_method_handler(answer)}
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield port
    finally:
        await server.stop(None)


@asynccontextmanager
async def caller(program: Sequence[str], xds_port: int) -> AsyncIterator[Caller]:
    """A client process that knows nothing but the discovery server."""
    bootstrap = {
        "xds_servers": [
            {
                "server_uri": f"127.0.0.1:{xds_port}",
                "channel_creds": [{"type": "insecure"}],
                "server_features": ["xds_v3"],
            }
        ],
        "node": {"id": "caller", "locality": {}},
    }
    process = await asyncio.create_subprocess_exec(
        *program,
        env={**os.environ, "GRPC_XDS_BOOTSTRAP_CONFIG": json.dumps(bootstrap)},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        yield Caller(process)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@each_client
async def test_a_grpc_client_calls_follows_endpoint_changes_and_nacks_invalid_resources(
    program: Sequence[str],
) -> None:
    async with running() as harness, grpc_backend("one") as one, grpc_backend("two") as two:
        front = (api_listener(SERVICE, "routes"), route("routes", "c1"))
        # Others' resources are none of its business: it names what it wants, and an empty list means nothing.
        others = (cluster("other"), endpoints("other", 1))
        harness.board.publish(VIEW, snapshot(1, *front, *others, cluster("c1"), endpoints("c1", one)))
        async with caller(program, harness.port) as client:
            assert await client.call() == "one"
            held = {LISTENER: {SERVICE}, ROUTE: {"routes"}, CLUSTER: {"c1"}, ENDPOINT: {"c1"}}
            await harness.statuses.until(
                "caller",
                lambda status: {t: set(named) for t, named in status.acked_by_type.items()} == held,
            )
            node = harness.seen[0][1]
            assert node.client_kind is ClientImplementation.GRPC

            harness.board.publish(VIEW, snapshot(2, *front, *others, cluster("c1"), endpoints("c1", two)))
            assert set(await client.until("two")) <= {"one"}

            # An endpoint source that gRPC has no way to follow: refused, and what it held goes on.
            source = {"path": "/nowhere"}
            bad = cluster("c1", source=source)
            harness.board.publish(VIEW, snapshot(3, *front, *others, bad, endpoints("c1", two)))
            status = await harness.statuses.until("caller", lambda status: CLUSTER in status.nacks_by_type)
            assert set(status.nacks_by_type[CLUSTER].rejected_version_by_name) == {"c1"}
            assert await client.call() == "two"

            harness.board.publish(
                VIEW,
                snapshot(4, *front, *others, cluster("c1", connect_timeout="3s"), endpoints("c1", one)),
            )
            assert set(await client.until("one")) <= {"two"}
            await harness.statuses.until("caller", lambda status: status.nacks_by_type == {})

            # Another server with newer state at the same address.
            await harness.server.stop()
            assert await client.call() == "one"
            newer = (
                api_listener(SERVICE, "routes"),
                route("routes", "c2"),
                cluster("c2"),
                endpoints("c2", two),
            )
            # What calls under way may still be bound to stays until the switch is over, as phases do it: gRPC
            # accepts routes before it has the endpoints that they lead to.
            older = (cluster("c1"), endpoints("c1", one))
            harness.board.publish(VIEW, snapshot(5, *newer, *older))
            await harness.restart()
            assert set(await client.until("two")) <= {"one"}
            harness.board.publish(VIEW, snapshot(6, *newer))
            await harness.statuses.until(
                "caller", lambda status: set(status.acked_by_type.get(CLUSTER, ())) == {"c2"}
            )
            assert await client.call() == "two"


@each_client
async def test_a_grpc_client_shares_by_weight_fails_over_and_follows_each_of_its_targets(
    program: Sequence[str],
) -> None:
    async with (
        running() as harness,
        grpc_backend("near") as near,
        grpc_backend("beside") as beside,
        grpc_backend("far") as far,
    ):
        fronts = [
            resource
            for name in (SERVICE, "other.global")
            for resource in (api_listener(name, name), route(name, name), cluster(name))
        ]
        other = endpoints("other.global", far)
        shared = places(SERVICE, (0, "eu", 3, near), (0, "us", 1, beside), (1, "ap", 1, far))
        harness.board.publish(VIEW, snapshot(1, *fronts, other, shared))
        async with caller(program, harness.port) as client:
            answers = Counter([await client.call() for _ in range(200)])
            assert answers.keys() == {"near", "beside"}
            assert 120 <= answers["near"] <= 180  # 150 is its share
            assert await client.call("other.global") == "far"

            down = places(SERVICE, (0, "eu", 3, near), (0, "us", 1, beside), (1, "ap", 1, far), down={0})
            harness.board.publish(VIEW, snapshot(2, *fronts, endpoints("other.global", beside), down))
            assert set(await client.until("far")) <= {"near", "beside"}
            assert set(await client.until("beside", "other.global")) <= {"far"}
            assert harness.total("gtm_xds_server_nacks_total") == 0


@each_client
async def test_a_grpc_client_finds_a_host_that_was_away(program: Sequence[str]) -> None:
    async with running() as harness, grpc_backend("one") as one, caller(program, harness.port) as client:
        gateways, routes = {("127.0.0.1", one)}, route("egress", "any", SERVICE)
        there = build_grpc_client_snapshot(snapshot(1, routes), gateways, (), None)
        harness.board.publish(VIEW, there)
        assert await client.call() == "one"
        away = build_grpc_client_snapshot(snapshot(2), gateways, (), there)
        harness.board.publish(VIEW, away)
        await harness.statuses.until("caller", lambda status: not status.acked_by_type.get(LISTENER))
        harness.board.publish(
            VIEW, build_grpc_client_snapshot(snapshot(3, routes), gateways, {SERVICE}, away)
        )
        await harness.statuses.until("caller", lambda status: bool(status.acked_by_type.get(LISTENER)))
        await client.until("one")
