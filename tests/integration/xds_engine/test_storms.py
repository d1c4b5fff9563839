# SPDX-License-Identifier: Apache-2.0
"""Many streams at once: storms of reconnects and refusals, readers that stop, servers that change."""

import asyncio
import gc
import tracemalloc
from contextlib import AsyncExitStack

import grpc
import pytest

from gtm.model.ids import Position
from gtm.xds.rate_limiter import AdmissionRate
from gtm.xds.resource import SECRET, Resource, XdsSnapshot, make_snapshot
from tests.integration.xds_engine.harness import VIEW, Harness, running
from tests.support.envoy import eventually
from tests.support.xds_client import UNLIMITED, RawStream, open_stream

pytestmark = pytest.mark.integration

STORM = 500
GROWTH_BYTES = 512 * 1024


def secrets(revision: int, *, body: bytes = b"", **versions: str) -> XdsSnapshot:
    resources = [Resource(SECRET, name, version, body) for name, version in versions.items()]
    return make_snapshot(Position(1, revision), resources)


async def _follow(stack: AsyncExitStack, harness: Harness, node_id: str) -> RawStream:
    stream = await stack.enter_async_context(open_stream(harness.target, delta=True, node_id=node_id))
    await stream.send(SECRET, ["*"])
    return stream


async def _accept(stream: RawStream) -> str:
    """Take one response; the version of the first resource."""
    response = await stream.receive()
    await stream.ack(response)
    return str(response.resources[0].version)


async def test_point_41_five_hundred_simultaneous_streams_are_all_admitted_and_served() -> None:
    rate = AdmissionRate(streams_per_s=500, burst=50, max_wait_s=30)
    async with running(rate) as harness, AsyncExitStack() as stack:
        harness.board.publish(VIEW, secrets(1, a="1"))
        channels = [
            await stack.enter_async_context(
                grpc.aio.insecure_channel(
                    harness.target, options=[*UNLIMITED, ("grpc.use_local_subchannel_pool", 1)]
                )
            )
            for _ in range(10)
        ]
        tasks = len(asyncio.all_tasks())

        async def once(number: int) -> str:
            channel = channels[number % len(channels)]
            async with open_stream(
                harness.target, delta=True, node_id=f"n{number}", channel=channel
            ) as stream:
                await stream.send(SECRET, ["*"])
                return await _accept(stream)

        async with asyncio.timeout(60):
            assert set(await asyncio.gather(*(once(number) for number in range(STORM)))) == {"1"}
        taken = {
            result: harness.metric("gtm_xds_server_admissions_total", result=result)
            for result in ("at_once", "delayed", "refused")
        }
        assert sum(taken.values()) == STORM
        assert taken["at_once"] >= rate.burst
        assert taken["refused"] == 0
        assert harness.metric("gtm_xds_server_serialised_total") == 1
        await eventually(
            lambda: harness.board.watch_count == 0 and len(asyncio.all_tasks()) <= tasks, "nothing is left"
        )


async def test_point_41_a_stream_that_would_wait_too_long_is_rejected() -> None:
    async with running(AdmissionRate(streams_per_s=0.001, burst=1, max_wait_s=1)) as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))
        async with (
            open_stream(harness.target, delta=True) as first,
            open_stream(harness.target, delta=True) as second,
        ):
            await first.send(SECRET, ["*"])
            assert await _accept(first) == "1"
            await second.send(SECRET, ["*"])
            assert await second.end() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert harness.metric("gtm_xds_server_admissions_total", result="refused") == 1


@pytest.mark.faults
async def test_point_07_a_thousand_reconnects_leave_neither_tasks_nor_memory() -> None:
    async with running(AdmissionRate(streams_per_s=100_000)) as harness:
        harness.board.publish(VIEW, secrets(1, a="1"))

        async def reconnect(times: int) -> None:
            async with grpc.aio.insecure_channel(harness.target) as channel:
                for number in range(times):
                    delta = number % 2 == 0
                    async with open_stream(harness.target, delta=delta, channel=channel) as stream:
                        await stream.send(SECRET, ["a"])
                        response = await stream.receive()
                        if number % 3 == 0:
                            await stream.ack(response, ["a"])
                        elif number % 3 == 1:
                            await stream.nack(response, f"refused {number}", ["a"])
            await eventually(lambda: harness.board.watch_count == 0, "no stream is left")
            # The harness itself remembers all it saw.
            harness.statuses.all.clear()
            harness.seen.clear()

        await reconnect(100)
        gc.collect()
        before = len(asyncio.all_tasks())
        tracemalloc.start()
        try:
            await reconnect(1000)
            gc.collect()
            grown, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        await eventually(lambda: len(asyncio.all_tasks()) <= before, "no task is left")
        assert harness.server.status() == {}
        assert grown < GROWTH_BYTES


async def test_points_39_and_40_a_stalled_client_and_a_nacking_client_delay_no_others() -> None:
    """The eighteen have each change before the stopped one has read anything: nobody waits for it."""
    body = b"x" * 1_000_000
    async with running() as harness, AsyncExitStack() as stack:
        versions = {f"s{number}": "1" for number in range(8)}
        harness.board.publish(VIEW, secrets(1, body=body, **versions))
        streams = [await _follow(stack, harness, f"n{number}") for number in range(18)]
        refusing = await _follow(stack, harness, "refusing")
        stopped = await _follow(stack, harness, "stopped")
        for revision in range(1, 6):
            if revision > 1:
                harness.board.publish(VIEW, secrets(revision, body=body, **{**versions, "s0": str(revision)}))
            async with asyncio.timeout(60):
                got = await asyncio.gather(*(_accept(stream) for stream in streams))
            assert set(got) == {str(revision)}
            await refusing.nack(await refusing.receive(), "s0 is no good")
            if revision == 1:
                # What came with the refused one comes again without it.
                again = await refusing.receive()
                assert {r.name for r in again.resources} == versions.keys() - {"s0"}
                await refusing.ack(again)
        assert harness.statuses.latest["stopped"].acked_by_type.get(SECRET, {}) == {}
        status = await harness.statuses.until(
            "refusing",
            lambda s: (
                SECRET in s.nacks_by_type and s.nacks_by_type[SECRET].rejected_version_by_name == {"s0": "5"}
            ),
        )
        assert len(status.acked_by_type[SECRET]) == 7
        assert {r.version for r in (await stopped.receive()).resources} == {"1"}


async def test_repeated_nacks_cause_no_extra_responses() -> None:
    async with running() as harness, AsyncExitStack() as stack:
        harness.board.publish(VIEW, secrets(1, a="1"))
        streams = [await _follow(stack, harness, f"n{number}") for number in range(50)]
        rounds = 10
        for revision in range(1, rounds + 1):
            if revision > 1:
                harness.board.publish(VIEW, secrets(revision, a=str(revision)))
            for stream in streams:
                await stream.nack(await stream.receive(), "a is no good")
        harness.board.publish(VIEW, secrets(rounds + 1, a="good"))
        for stream in streams:
            assert await _accept(stream) == "good"
        for number in range(50):
            await harness.statuses.until(
                f"n{number}", lambda s: not s.nacks_by_type and s.acked_by_type[SECRET] != {}
            )
        nacks = harness.metric("gtm_xds_server_nacks_total", type="Secret")
        responses = await harness.responses_sent("Secret", at_least=50 * (rounds + 1))
        assert (nacks, responses) == (50 * rounds, 50 * (rounds + 1)), "no refusal was answered by itself"


async def test_a_client_that_moves_to_a_newer_server_gets_only_the_differences() -> None:
    """What they hold counts there too: versions are hashes of content, so only differences are sent."""
    async with running() as old, running() as new:
        old.board.publish(VIEW, secrets(1, a="1", b="1", c="1"))
        new.board.publish(VIEW, secrets(9, a="1", b="2"))
        async with open_stream(old.target, delta=True) as stream:
            await stream.send(SECRET, ["*"])
            held = {r.name: r.version for r in (await stream.receive()).resources}
        async with open_stream(new.target, delta=True) as stream:
            await stream.send(SECRET, ["*"], initial_resource_versions=held)
            moved = await stream.receive()
            assert {r.name: r.version for r in moved.resources} == {"b": "2"}
            assert list(moved.removed_resources) == ["c"]
