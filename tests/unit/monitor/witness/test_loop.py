# SPDX-License-Identifier: Apache-2.0
import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import SpiffeId, gateway_id
from gtm.model.vote import GatewayReachability, Vantage, WitnessHeartbeat
from gtm.monitor.witness.heartbeat_lease import TakenOver
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.readiness_server import READY_PATH, ReadyServer, handle_ready
from gtm.monitor.witness.registry import WitnessView
from gtm.monitor.witness.settings import WitnessTiming
from gtm.store.codec import decode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Listing
from tests.support.ports import free_port
from tests.unit.monitor.witness.test_prober import no_file_descriptors
from tests.unit.monitor.witness.worlds import cluster, gateway, puts, witness

CONTROL = "control.test"
QUICK = WitnessTiming(
    probe_interval_s=0.1,
    probe_timeout_s=1.0,
    unhealthy_threshold=2,
    healthy_threshold=2,
    lease_ttl_s=15,
    heartbeat_interval_s=0.3,
)


class Site:
    """The CAs of a control plane and of one cluster, and the identities that they issue."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.control = Authority.create(folder / "control-ca", CONTROL)
        self.us = Authority.create(folder / "us-ca", "us.test")

    def identity(self, name: str, authority: Authority, spiffe_id: SpiffeId) -> IdentityFiles:
        write_identity(self.folder / name, authority.issue(spiffe_id, dns_names=["localhost"]))
        return IdentityFiles(self.folder / name)

    def agent(self) -> IdentityFiles:
        return self.identity("agent", self.control, SpiffeId.of(CONTROL, "agent", "eu"))

    def gateway_context(self, spiffe_id: SpiffeId) -> ssl.SSLContext:
        """An ingress's TLS context, which presents a cluster's identity and trusts the control plane."""
        files = self.identity("gateway", self.us, spiffe_id)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.svid_path, files.key_path)
        context.load_verify_locations(cadata=self.control.bundle().pem().decode())
        context.verify_mode = ssl.CERT_REQUIRED
        return context


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@asynccontextmanager
async def running(
    store: MemoryStore, identity: IdentityFiles
) -> AsyncIterator[tuple[WitnessLoop, asyncio.Task[None]]]:
    registry = CollectorRegistry()
    view = WitnessView("eu", store, registry)
    loop = WitnessLoop("eu", "eu", store, identity, lambda: view.world, QUICK, registry)
    tasks = [asyncio.create_task(view.run()), asyncio.create_task(loop.run())]
    try:
        yield loop, tasks[1]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def until(store: MemoryStore, key: str, condition: Callable[[object], bool]) -> None:
    """Wait until the record under a key satisfies a condition."""
    async with asyncio.timeout(45):
        async for news in store.follow(key):
            pairs = (
                [(entry.key, entry.value) for entry in news.entries]
                if isinstance(news, Listing)
                else [(change.key, change.value) for change in news.changes]
            )
            for found, value in pairs:
                if found == key and condition(decode(key, value) if value is not None else None):
                    return


def sees(ingress: bool | None, public: bool | None) -> Callable[[object], bool]:
    def condition(record: object) -> bool:
        sight = record.gateways.get("us-1") if isinstance(record, Vantage) else None
        return isinstance(sight, GatewayReachability) and (sight.ingress, sight.public) == (ingress, public)

    return condition


def votes(record: object) -> bool:
    return isinstance(record, WitnessHeartbeat) and record.round == record.connected_round > 0


def cut_off(record: object) -> bool:
    return isinstance(record, WitnessHeartbeat) and record.round > record.connected_round


async def plain_public() -> tuple[web.AppRunner, int]:
    application = web.Application()
    application.router.add_get(READY_PATH, handle_ready)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    port: int = runner.addresses[0][1]
    return runner, port


SIGHT, BEAT = "witnesses/eu/vantage/us", "witnesses/eu/heartbeat"


async def test_votes_follow_the_reachability_of_each_gateway_listener(site: Site) -> None:
    store = MemoryStore()
    ingress = ReadyServer("127.0.0.1", 0, site.gateway_context(gateway_id("us.test", "us")))
    port = await ingress.start()
    public, public_port = await plain_public()
    edge = [gateway("us-1", port, public_port)]
    documents = [cluster("eu"), cluster("us")]
    await store.commit((), puts(documents, {"us": edge}, {"us": site.us.bundle_json()}))
    async with running(store, site.agent()) as (loop, _):
        await until(store, SIGHT, sees(True, True))
        await until(store, BEAT, votes)
        vantage = loop.vantages()["us"]
        assert vantage.round_trip_ms is not None
        await ingress.stop()
        await until(store, SIGHT, sees(False, True))
        await public.cleanup()
        await until(store, SIGHT, sees(False, False))
        await until(store, BEAT, cut_off)
        again = ReadyServer("127.0.0.1", port, site.gateway_context(gateway_id("us.test", "us")))
        await again.start()
        await until(store, SIGHT, sees(True, False))
        await until(store, BEAT, votes)
        # A vote that the store lost is written again; one on a cluster that left is taken back.
        await store.commit((), [Delete(SIGHT), Delete(BEAT)])
        await until(store, SIGHT, sees(True, False))
        await store.commit((), puts([cluster("us", state="leaving")], {}, {}))
        await until(store, SIGHT, lambda record: record is None)
        await again.stop()
    await store.close()


async def test_a_witness_without_file_descriptors_keeps_its_vote_and_says_why(site: Site) -> None:
    store = MemoryStore()
    public, port = await plain_public()
    await store.commit((), puts([cluster("eu"), cluster("us")], {"us": [gateway("us-1", 0, port)]}, {}))
    async with running(store, site.agent()) as (loop, _):
        await until(store, SIGHT, sees(None, True))
        with no_file_descriptors():
            last_round = loop.heartbeat_lease.round + QUICK.unhealthy_threshold + 1
            await until(store, BEAT, lambda beat: beat.round > last_round)
            assert loop.vantages()["us"].gateways["us-1"].public
            assert loop.check_error == "gateway us-1 of us: out of file descriptors"
        await until(store, BEAT, lambda beat: not beat.check_error)
    await public.cleanup()
    await store.close()


async def test_an_external_load_balancer_gets_only_a_tcp_check(site: Site) -> None:
    """The load balancer does not serve `/.gtm/ready`, and closes every connection."""
    store = MemoryStore()
    balancer = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    port = balancer.sockets[0].getsockname()[1]
    edge = [replace(gateway("us-1", 0, port), connect_only=True)]
    await store.commit((), puts([cluster("eu"), cluster("us")], {"us": edge}, {}))
    async with running(store, site.agent()):
        await until(store, SIGHT, sees(None, True))
        balancer.close()
        await balancer.wait_closed()
        await until(store, SIGHT, sees(None, False))
    await store.close()


@pytest.mark.parametrize(
    ("where", "answer"),
    [
        (("a..b", 80), b""),
        (("127.0.0.1", 70_000), b""),
        (("127.0.0.1", -1), b""),
        (None, b"HTTP/1.1 \xb200 OK\r\n\r\n"),
        (None, b"HTTP/1.1 200 OK\r\ncontent-length: \xb2\r\nconnection: \xff\r\n\r\n"),
        (None, b"HTTP/1.1 " + b"9" * 5000 + b" OK\r\n\r\n"),
    ],
)
async def test_a_bad_gateway_address_or_response_does_not_crash_the_witness(
    site: Site, where: tuple[str, int] | None, answer: bytes
) -> None:
    async def odd(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer)
        writer.close()

    server = await asyncio.start_server(odd, "127.0.0.1", 0)
    address, port = where or ("127.0.0.1", server.sockets[0].getsockname()[1])
    store = MemoryStore()
    edge = [gateway("us-1", 0, port, address)]
    await store.commit((), puts([cluster("eu"), cluster("us")], {"us": edge}, {}))
    async with running(store, site.agent()) as (_, task):
        reached = answer.startswith(b"HTTP/1.1 200")
        await until(store, SIGHT, sees(None, reached))
        assert not task.done()
    server.close()
    await store.close()


@pytest.mark.parametrize("wrong", ["spiffe://us.test/gtm/gateway/eu", "spiffe://us.test/gtm/agent/us"])
async def test_an_ingress_with_the_wrong_identity_is_voted_unreachable(site: Site, wrong: str) -> None:
    store = MemoryStore()
    ingress = ReadyServer("127.0.0.1", 0, site.gateway_context(SpiffeId.parse(wrong)))
    port = await ingress.start()
    edge = [gateway("us-1", port, 0)]
    await store.commit((), puts([cluster("eu"), cluster("us")], {"us": edge}, {"us": site.us.bundle_json()}))
    async with running(store, site.agent()):
        await until(store, SIGHT, sees(False, None))
        await until(store, BEAT, cut_off)
    await ingress.stop()
    await store.close()


async def test_an_ingress_gets_no_vote_without_its_trust_bundle(site: Site) -> None:
    store = MemoryStore()
    public, public_port = await plain_public()
    edge = [gateway("us-1", free_port(), public_port)]
    await store.commit((), puts([cluster("eu"), cluster("us")], {"us": edge}, {}))
    async with running(store, site.agent()):
        await until(store, SIGHT, sees(None, True))
    await public.cleanup()
    await store.close()


async def test_a_witness_is_not_cut_off_while_it_reaches_a_manager_at_another_site(site: Site) -> None:
    store = MemoryStore()
    files = site.identity("manager", site.control, SpiffeId.of(CONTROL, "manager", "m1"))
    ready = ReadyServer("127.0.0.1", 0, server_ssl_context(files))
    port = await ready.start()
    edge = [gateway("us-1", free_port(), 0)]
    documents = [cluster("eu"), cluster("us"), witness("m1", "dc", f"127.0.0.1:{port}")]
    await store.commit((), puts(documents, {"us": edge}, {"us": site.us.bundle_json()}))
    async with running(store, site.agent()):
        await until(store, SIGHT, sees(False, None))
        await until(store, BEAT, votes)
        await ready.stop()
        await until(store, BEAT, cut_off)
    await store.close()


async def test_a_witness_stops_when_a_newer_process_takes_over(site: Site) -> None:
    store = MemoryStore()
    await store.commit((), puts([cluster("eu")], {}, {}))
    async with running(store, site.agent()) as (old, task):
        await until(store, BEAT, lambda record: isinstance(record, WitnessHeartbeat))
        async with running(store, site.agent()) as (new, _):
            assert old.instance != new.instance
            with pytest.raises(TakenOver):
                async with asyncio.timeout(45):
                    await task
    await store.close()


async def test_a_witness_waits_for_an_unreachable_store_at_startup(site: Site) -> None:
    store = MemoryStore()
    store.interrupt()
    async with running(store, site.agent()) as (_, task):
        await asyncio.sleep(0)
        store.resume()
        await until(store, BEAT, lambda record: isinstance(record, WitnessHeartbeat))
        assert not task.done()
    await store.close()
