# SPDX-License-Identifier: Apache-2.0
"""The server over real sockets, against a raw client. Numbers are of tests/unit/xds/protocol/CHECKLIST.md."""

import asyncio
import gc
import socket
import time
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest
from envoy.service.discovery.v3 import ads_pb2_grpc, discovery_pb2
from prometheus_client import CollectorRegistry

from gtm.model.ids import Position
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, Resource, XdsSnapshot, make_snapshot
from gtm.xds.server.grpc_server import ACK_TIMEOUT_S, ClientStatus, SnapshotCache, XdsServer
from tests.integration.xds_engine.harness import VIEW, Harness, running
from tests.support.envoy import eventually
from tests.support.xds_client import open_stream

pytestmark = pytest.mark.integration
both = pytest.mark.parametrize("delta", [True, False], ids=["delta", "sotw"])


def secrets(revision: int, **versions: str) -> XdsSnapshot:
    """A snapshot of SECRET resources, whose contents nobody here looks into."""
    resources = [Resource(SECRET, name, version, b"") for name, version in versions.items()]
    return make_snapshot(Position(1, revision), resources)


@both
async def test_point_01_the_node_is_remembered_from_the_first_request(delta: bool) -> None:
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1", b="1"))
        metadata = {"gtm.position": "1.2", "rack": "r7"}
        async with open_stream(harness.target, delta=delta, node_id="n1", metadata=metadata) as stream:
            await stream.send(SECRET, ["a"])
            await stream.receive()
            await stream.send(ROUTE, ["r"])
            await harness.statuses.until("n1", lambda status: ROUTE in status.acked_by_type)
        (peer, node) = harness.seen[0]
        assert (node.id, node.snapshot_position, node.metadata["rack"]) == ("n1", Position(1, 2), "r7")
        assert peer.spiffe_ids == ()
        assert len(harness.seen) == 1


@both
async def test_point_02_a_request_without_a_type_is_an_invalid_argument(delta: bool) -> None:
    async with running() as harness, open_stream(harness.target, delta=delta) as stream:
        harness.board.publish(VIEW, secrets(1))
        await stream.send("")
        assert await stream.end() is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_malformed_position_is_an_invalid_argument() -> None:
    async with (
        running() as harness,
        open_stream(harness.target, delta=True, metadata={"gtm.position": "soon"}) as stream,
    ):
        await stream.send(SECRET, ["*"])
        assert await stream.end() is grpc.StatusCode.INVALID_ARGUMENT
        assert "soon" in await stream.call.details()


@both
async def test_point_03_nonces_differ_between_responses_and_streams(delta: bool) -> None:
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))
        nonces = []
        for _ in range(2):
            async with open_stream(harness.target, delta=delta) as stream:
                await stream.send(SECRET, ["a"])
                first = await stream.receive()
                await stream.ack(first, ["a", "b"] if not delta else [])
                harness.board.publish(VIEW, secrets(2, a="1", b="1") if not delta else secrets(2, a="2"))
                nonces += [first.nonce, (await stream.receive()).nonce]
            harness.board.publish(VIEW, secrets(3, a="1"))
        assert len(set(nonces)) == 4


async def test_a_rejected_peer_gets_the_reason() -> None:
    async with running() as harness, open_stream(harness.target, delta=True) as stream:
        harness.refuse = "no agent of an active cluster"
        await stream.send(SECRET, ["*"])
        assert await stream.end() is grpc.StatusCode.PERMISSION_DENIED
        assert await stream.call.details() == "no agent of an active cluster"
        assert harness.board.watch_count == 0
        assert harness.statuses.all == []


async def test_a_client_waits_for_a_view_that_is_not_there_yet() -> None:
    async with running() as harness, open_stream(harness.target, delta=True) as stream:
        await stream.send(SECRET, ["*"])
        await harness.statuses.until("test", lambda status: status.connected)
        harness.board.publish("another", secrets(1, x="1"))
        harness.board.publish(VIEW, secrets(2, a="1"))
        assert [r.name for r in (await stream.receive()).resources] == ["a"]


async def test_a_client_that_is_ahead_waits_until_the_server_has_caught_up() -> None:
    async with running() as harness:
        newest = Position(1, 5)
        harness.ready = lambda held: held is None or held <= newest
        harness.board.publish(VIEW, secrets(5, old="1"))
        async with open_stream(harness.target, delta=True, metadata={"gtm.position": "1.7"}) as stream:
            await stream.send(SECRET, ["*"])
            await harness.statuses.until("test", lambda status: status.connected)
            harness.board.publish(VIEW, secrets(6, older="1"))
            async with open_stream(harness.target, delta=True, node_id="other") as other:
                await other.send(SECRET, ["*"])
                assert [r.name for r in (await other.receive()).resources] == ["older"]
            newest = Position(1, 8)
            # Any publication makes the server ask again, even one of another view.
            harness.board.publish("another", secrets(8))
            response = await stream.receive()
            assert [r.name for r in response.resources] == ["older"]
            assert response.system_version_info == "1.6"


@both
async def test_point_10_a_nacked_version_is_not_resent(delta: bool) -> None:
    async with running() as harness, open_stream(harness.target, delta=delta) as stream:
        harness.board.publish(VIEW, secrets(1, a="1"))
        await stream.send(SECRET, ["a"])
        await stream.nack(await stream.receive(), "no good", [] if delta else ["a"])
        status = await harness.statuses.until("test", lambda status: bool(status.nacks_by_type))
        assert (
            status.nacks_by_type[SECRET].message,
            dict(status.nacks_by_type[SECRET].rejected_version_by_name),
        ) == ("no good", {"a": "1"})
        harness.board.publish(VIEW, secrets(2, a="1", unrelated="1"))
        harness.board.publish(VIEW, secrets(3, a="2", unrelated="1"))
        second = await stream.receive()
        await stream.ack(second, [] if delta else ["a"])
        status = await harness.statuses.until("test", lambda status: not status.nacks_by_type)
        assert status.acked_by_type[SECRET] == {"a": "2"}
        assert harness.metric("gtm_xds_server_nacks_total", type="Secret") == 1
        assert await harness.responses_sent("Secret", at_least=2) == 2


async def test_point_38_a_private_key_in_a_nack_message_is_redacted() -> None:
    async with running() as harness, open_stream(harness.target, delta=True) as stream:
        harness.board.publish(VIEW, secrets(1, a="1"))
        await stream.send(SECRET, ["a"])
        text = "bad: -----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----" + " and so on" * 100
        await stream.nack(await stream.receive(), text)
        status = await harness.statuses.until("test", lambda status: bool(status.nacks_by_type))
        message = status.nacks_by_type[SECRET].message
        assert message.startswith("bad: [redacted]")
        assert "c2VjcmV0" not in message
        assert len(message) == 500


@both
async def test_point_30_resource_types_are_pushed_in_dependency_order(delta: bool) -> None:
    async with running() as harness, open_stream(harness.target, delta=delta) as stream:
        harness.board.publish(VIEW, secrets(1))
        for type_url in (ROUTE, LISTENER, ENDPOINT, CLUSTER, SECRET):
            await stream.send(type_url, ["x"])
            if delta:
                await stream.ack(await stream.receive())
        await harness.statuses.until("test", lambda status: len(status.synced_version_by_type) == 5)
        resources = [Resource(t, "x", "1", b"") for t in (CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET)]
        harness.board.publish(VIEW, make_snapshot(Position(1, 2), resources))
        order: list[str] = []
        while len(order) < 5:
            response = await stream.receive()
            order.append(response.type_url)
            await stream.ack(response, [] if delta else ["x"])
        assert order == [SECRET, CLUSTER, ENDPOINT, LISTENER, ROUTE]


async def _reconnect(harness: Harness, times: int) -> None:
    async with grpc.aio.insecure_channel(harness.target) as channel:
        for number in range(times):
            delta = number % 2 == 0
            async with open_stream(harness.target, delta=delta, channel=channel) as stream:
                await stream.send(SECRET, ["a"])
                response = await stream.receive()
                if number % 3 == 0:
                    await stream.ack(response, ["a"])
                elif number % 3 == 1:
                    await stream.call.done_writing()


async def test_point_07_two_hundred_reconnects_leave_nothing_behind() -> None:
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))
        await _reconnect(harness, 4)
        await harness.statuses.until("test", lambda status: not status.connected)
        before = len(asyncio.all_tasks())
        await _reconnect(harness, 200)
        await eventually(
            lambda: harness.board.watch_count == 0 and len(asyncio.all_tasks()) <= before, "no stream is left"
        )
        gc.collect()
        assert harness.server.status() == {}
        assert harness.metric("gtm_xds_server_streams", variant="delta") == 0
        assert harness.metric("gtm_xds_server_streams", variant="sotw") == 0
        assert harness.statuses.latest["test"].connected is False


async def test_closing_an_older_stream_keeps_the_client_connected() -> None:
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))
        async with open_stream(harness.target, delta=True) as old:
            await old.send(SECRET, ["a"])
            await old.receive()
            async with open_stream(harness.target, delta=True) as new:
                await new.send(SECRET, ["a"])
                await new.ack(await new.receive())
                await harness.statuses.until("test", lambda s: s.acked_by_type.get(SECRET) == {"a": "1"})
                old.call.cancel()
                await eventually(lambda: harness.board.watch_count == 1, "the old stream has ended")
                assert harness.statuses.latest["test"].connected
        await harness.statuses.until("test", lambda status: not status.connected)


async def test_a_client_stays_connected_until_its_last_stream_ends() -> None:
    """An Envoy that is restarted hot and whose successor fails; gRPC for Go, which has a stream for each
    target."""
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1", b="1"))
        async with open_stream(harness.target, delta=True) as lasting:
            await lasting.send(SECRET, ["a"])
            await lasting.ack(await lasting.receive())
            async with open_stream(harness.target, delta=True) as brief:
                await brief.send(SECRET, ["b"])
                await brief.ack(await brief.receive())
                await harness.statuses.until("test", lambda s: s.acked_by_type.get(SECRET) == {"b": "1"})
            await harness.statuses.until("test", lambda s: s.acked_by_type.get(SECRET) == {"a": "1"})
            assert harness.statuses.latest["test"].connected
            harness.board.publish(VIEW, secrets(2, a="2"))
            await lasting.ack(await lasting.receive())
            await harness.statuses.until("test", lambda s: s.acked_by_type.get(SECRET) == {"a": "2"})
            assert list(harness.server.status()) == [(VIEW, "test")]
            assert [node for node, _ in harness.server.clients()] == ["test"]
        await harness.statuses.until("test", lambda status: not status.connected)
        assert harness.server.status() == {}


def _accepted(name: str, version: str) -> Callable[[ClientStatus], bool]:
    return lambda status: status.acked_by_type.get(SECRET, {}).get(name) == version


async def test_a_stalled_client_delays_no_other_and_then_gets_the_latest_state() -> None:
    async with running() as harness:
        body = b"x" * 1_000_000

        def large(revision: int) -> XdsSnapshot:
            return make_snapshot(
                Position(1, revision), [Resource(SECRET, f"s{n}", str(revision), body) for n in range(8)]
            )

        harness.board.publish(VIEW, large(1))
        small_window = [("grpc.http2.lookahead_bytes", 65536), ("grpc.max_receive_message_length", -1)]
        async with (
            grpc.aio.insecure_channel(harness.target, options=small_window) as channel,
            open_stream(harness.target, delta=True, node_id="slow", channel=channel) as slow,
            open_stream(harness.target, delta=True, node_id="quick") as quick,
        ):
            await slow.send(SECRET, ["*"])
            await quick.send(SECRET, ["*"])
            for revision in range(2, 12):
                response = await quick.receive()
                await quick.ack(response)
                await harness.statuses.until("quick", _accepted("s0", str(revision - 1)))
                harness.board.publish(VIEW, large(revision))
            stale = await slow.receive()
            assert {r.version for r in stale.resources} == {"1"}
            await slow.ack(stale)
            newest = await slow.receive()
            if {r.version for r in newest.resources} != {"11"}:  # one more may have been on its way
                newest = await slow.receive()
            assert {r.version for r in newest.resources} == {"11"}


@both
async def test_point_43_a_client_that_never_acks_still_gets_the_latest_state(delta: bool) -> None:
    async with running(patience_s=0.2) as harness, open_stream(harness.target, delta=delta) as stream:
        harness.board.publish(VIEW, secrets(1, a="1", b="1"))
        await stream.send(SECRET, ["a", "b"])
        first, again = await stream.receive(), await stream.receive()
        assert [r.SerializeToString() for r in first.resources] == [
            r.SerializeToString() for r in again.resources
        ]
        for revision in ("2", "3"):
            harness.board.publish(VIEW, secrets(int(revision), a="1", b=revision))
            newer = await stream.receive()
            assert len(newer.resources) == 1
        await stream.ack(newer, [] if delta else ["a", "b"])
        await harness.statuses.until("test", lambda status: SECRET in status.synced_version_by_type)
        assert await harness.responses_sent("Secret", at_least=4) == 4
        assert harness.metric("gtm_xds_server_unanswered_total", type="Secret") == 2


@both
async def test_point_43_updates_and_subscriptions_do_not_wait_for_the_ack_timeout(delta: bool) -> None:
    async with running() as harness, open_stream(harness.target, delta=delta) as stream:
        harness.board.publish(VIEW, secrets(1, a="1", b="1"))
        async with asyncio.timeout(ACK_TIMEOUT_S / 2):
            await stream.send(SECRET, ["a"])
            await stream.receive()
            await stream.send(SECRET, ["b"] if delta else ["a", "b"])
            assert len((await stream.receive()).resources) == 1
            for revision in range(2, 5):
                harness.board.publish(VIEW, secrets(revision, a=str(revision), b="1"))
                assert len((await stream.receive()).resources) == 1
        assert harness.metric("gtm_xds_server_unanswered_total", type="Secret") == 0


async def test_stopping_ends_every_stream_and_frees_the_address() -> None:
    async with running() as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))
        async with open_stream(harness.target, delta=True) as stream:
            await stream.send(SECRET, ["a"])
            await stream.receive()
            await harness.server.stop()
            assert await stream.end() is grpc.StatusCode.UNAVAILABLE
        assert harness.board.watch_count == 0
        await harness.restart()


async def test_an_address_in_use_is_an_os_error() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        server = XdsServer(
            SnapshotCache(),
            view_for_peer=lambda _peer, _node: VIEW,
            on_status=lambda *_: None,
            registry=CollectorRegistry(),
        )
        with pytest.raises(OSError, match="can't listen"):
            await server.start(f"127.0.0.1:{taken.getsockname()[1]}", None)


async def test_the_server_listens_on_a_unix_socket(tmp_path: Path) -> None:
    harness = Harness()
    harness.board.publish(VIEW, secrets(1, a="1"))
    path = f"unix:{tmp_path}/x.sock"
    await harness.server.start(path, None)
    try:
        async with open_stream(path, delta=True) as stream:
            await stream.send(SECRET, ["a"])
            assert len((await stream.receive()).resources) == 1
    finally:
        await harness.server.stop()


async def test_a_request_with_too_many_names_is_rejected() -> None:
    async with running() as harness, grpc.aio.insecure_channel(harness.target) as channel:
        harness.board.publish(VIEW, secrets(1, a="1"))
        call = ads_pb2_grpc.AggregatedDiscoveryServiceStub(channel).StreamAggregatedResources()
        names = [str(n) for n in range(100_001)]
        await call.write(discovery_pb2.DiscoveryRequest(type_url=SECRET, resource_names=names))
        async with asyncio.timeout(90):
            assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT
        call.cancel()


async def test_push_latency_and_streams_are_measured() -> None:
    async with running() as harness, open_stream(harness.target, delta=True) as stream:
        harness.board.publish(VIEW, secrets(1, a="1"))
        await asyncio.sleep(0.1)  # The snapshot must be older than any delay of this test.
        asked_at_s = time.monotonic()
        await stream.send(SECRET, ["a"])
        response = await stream.receive()
        assert harness.metric("gtm_xds_server_streams", variant="delta") == 1
        await eventually(
            lambda: harness.metric("gtm_xds_server_push_seconds_count", type="Secret") == 1,
            "the time to the push is measured",
        )
        took_s = time.monotonic() - asked_at_s
        assert harness.metric("gtm_xds_server_push_seconds_sum", type="Secret") <= took_s
        assert harness.metric("gtm_xds_server_ack_seconds_count", type="Secret") == 0
        await stream.ack(response)
        await eventually(
            lambda: harness.metric("gtm_xds_server_ack_seconds_count", type="Secret") == 1,
            "the answer's lag is measured",
        )
