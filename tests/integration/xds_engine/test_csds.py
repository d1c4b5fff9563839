# SPDX-License-Identifier: Apache-2.0
"""The client status discovery service (CSDS) over a real stream, compared with Envoy's config dump."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import grpc
import pytest
from envoy.service.status.v3 import csds_pb2, csds_pb2_grpc
from envoy.type.matcher.v3 import regex_pb2, string_pb2
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, Resource, make_snapshot
from gtm.xds.resources.listener.drain import drained_listener
from gtm.xds.server.config_dump import (
    ABSENT,
    ERROR,
    STALE,
    SYNCED,
    XdsResourceSyncStatus,
    describe_difference,
    parse_config_dump,
)
from gtm.xds.server.csds import ClientStatusService, read_resource_statuses
from gtm.xds.server.grpc_server import XdsServer
from tests.integration.xds_engine.config import cluster, endpoints, listener, route, snapshot
from tests.integration.xds_engine.harness import VIEW, Harness, backend
from tests.integration.xds_engine.proxy import run_proxy
from tests.support.envoy import eventually
from tests.support.ports import free_port
from tests.support.xds_client import open_stream

pytestmark = pytest.mark.integration


def with_status(harness: Harness, *, may_ask: bool = True) -> XdsServer:
    """The harness' server, with the service beside it."""

    def clients() -> Iterable[tuple[str, Iterable[XdsResourceSyncStatus]]]:
        return harness.server.clients()

    service = ClientStatusService(list_clients=clients, is_authorized=lambda _peer: may_ask)
    return XdsServer(
        harness.board,
        view_for_peer=harness.identify,
        on_status=harness.statuses,
        registry=CollectorRegistry(),
        position_if_ready=harness.serving,
        extra_services=(service.register,),
    )


async def fetch(target: str, *, streamed: bool = False, **node_id: Any) -> csds_pb2.ClientStatusResponse:
    async with grpc.aio.insecure_channel(target) as channel:
        stub = csds_pb2_grpc.ClientStatusDiscoveryServiceStub(channel)
        request = csds_pb2.ClientStatusRequest()
        if node_id:
            request.node_matchers.add(node_id=string_pb2.StringMatcher(**node_id))
        if not streamed:
            return await stub.FetchClientStatus(request)
        call = stub.StreamClientStatus()
        await call.write(request)
        answer = await call.read()
        call.cancel()
        return answer


async def test_client_status_shows_acked_nacked_and_pending_resources() -> None:
    harness = Harness()
    harness.server = with_status(harness)
    await harness.start()
    try:
        key = Resource(SECRET, "key", "1", b"private")
        parts = [Resource(ROUTE, name, "1", b"") for name in ("good", "bad")]
        harness.board.publish(VIEW, make_snapshot(Position(1, 1), [key, *parts]))
        async with open_stream(harness.target, delta=True, node_id="n1") as stream:
            await stream.send(SECRET, ["key", "absent"])
            await stream.ack(await stream.receive())
            await stream.send(ROUTE, ["good", "bad"])
            await stream.nack(await stream.receive(), "bad has no virtual host")
            await stream.ack(await stream.receive())
            await harness.statuses.until(
                "n1", lambda s: ROUTE in s.nacks_by_type and "good" in s.acked_by_type[ROUTE]
            )
            (config,) = (await fetch(harness.target)).config
            rows = {row.name: row for row in read_resource_statuses(config)}
            assert {name: row.sync_state for name, row in rows.items()} == {
                "key": SYNCED,
                "absent": ABSENT,
                "good": SYNCED,
                "bad": ERROR,
            }
            assert rows["bad"].nack_message == "bad has no virtual host"
            assert (rows["key"].sent_body, rows["good"].sent_body) == (None, b""), (
                "secrets are named, never shown"
            )

            parts = [Resource(ROUTE, name, "2", b"") for name in ("good", "bad")]
            harness.board.publish(VIEW, make_snapshot(Position(1, 2), [key, *parts]))
            await stream.receive()
            (config,) = (await fetch(harness.target, exact="n1", streamed=True)).config
            assert {row.name: row.sync_state for row in read_resource_statuses(config)}["good"] == STALE
            for matcher, found in (
                ({"exact": "another"}, 0),
                ({"prefix": "n"}, 1),
                ({"suffix": "N1", "ignore_case": True}, 1),
                ({"contains": "2"}, 0),
            ):
                assert len((await fetch(harness.target, **matcher)).config) == found, matcher
            with pytest.raises(grpc.aio.AioRpcError, match="node ID") as refused:
                await fetch(harness.target, safe_regex=regex_pb2.RegexMatcher(regex="n.*"))
            assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    finally:
        await harness.server.stop()


async def test_an_unauthorized_caller_gets_permission_denied() -> None:
    harness = Harness()
    harness.server = with_status(harness, may_ask=False)
    await harness.start()
    try:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await fetch(harness.target)
        assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED
    finally:
        await harness.server.stop()


async def test_envoys_config_dump_is_compared_with_the_resources_sent(tmp_path: Path) -> None:
    harness = Harness()
    await harness.start()
    try:
        async with (
            backend("one") as one,
            run_proxy(tmp_path, harness.port, delta=True, node_id="gw") as proxy,
        ):
            good = [cluster("c1"), endpoints("c1", one), listener("web", free_port(), "web")]
            harness.board.publish(VIEW, snapshot(1, *good, route("web", "c1")))
            wanted = {CLUSTER, ENDPOINT, LISTENER, ROUTE}
            await harness.statuses.until("gw", lambda status: status.synced_version_by_type.keys() >= wanted)

            async def differences() -> dict[str, str]:
                held = parse_config_dump(await proxy.admin("/config_dump?include_eds"))
                ((_, rows),) = harness.server.clients()
                words = {
                    row.type_url.rpartition(".")[2]: describe_difference(
                        row, held.get((row.type_url, row.name))
                    )
                    for row in rows
                }
                return {kind: text for kind, text in words.items() if text}

            async def none() -> bool:
                return await differences() == {}

            await eventually(none, "Envoy holds what it was sent")
            # When only filter chains change, Envoy's dump keeps the listener's old version.
            earlier_dump = parse_config_dump(await proxy.admin("/config_dump?include_eds"))
            good[2] = drained_listener(good[2])
            harness.board.publish(VIEW, snapshot(2, *good, route("web", "c1")))
            await harness.statuses.until(
                "gw", lambda status: status.acked_by_type[LISTENER]["web"] == good[2].version
            )
            await eventually(none, "Envoy holds the updated listener")
            ((_, rows),) = harness.server.clients()
            (sent,) = (row for row in rows if row.type_url == LISTENER)
            assert describe_difference(sent, earlier_dump[LISTENER, "web"]).endswith(
                f"expected {good[2].version}"
            )

            bad = cluster("c1", type="STATIC", healthChecks=[{}])
            harness.board.publish(VIEW, snapshot(3, bad, *good[1:], route("web", "c1")))
            await harness.statuses.until("gw", lambda status: CLUSTER in status.nacks_by_type)
            found = await differences()
            assert found.keys() == {"Cluster"}
            assert found["Cluster"] == f"has version {good[0].version}, expected {bad.version}"
    finally:
        await harness.server.stop()
