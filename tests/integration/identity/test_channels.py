# SPDX-License-Identifier: Apache-2.0
"""Every control plane connection keeps working while all certificates are replaced under load.

tests/integration/gateways/test_identity.py covers the gateways' connections.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import yaml
from prometheus_client import CollectorRegistry

from gtm.api.client import ApiClient
from gtm.identity.ca.operations import issue_identity
from gtm.identity.mtls.ssl_context import client_ssl_context
from gtm.identity.sources.file_watcher import watch_identity
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.svid import load_certificate, load_pem_chain
from gtm.manager.app import ManagerApp
from gtm.manager.settings import ManagerSettings
from gtm.monitor.witness.http_probe import ReadyConnection
from gtm.settings.load import load_settings
from gtm.store import codec, keys
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Compare, Put
from gtm.xds.resource import XdsSnapshot
from gtm_agent.gateways.config_merger import ReconnectingManagerClient
from tests.integration.identity.conftest import TlsEtcd
from tests.integration.manager.stage import documents, reports
from tests.support.command import Command
from tests.support.pki import CONTROL, LabPki, pass_time
from tests.support.ports import free_port
from tests.support.waiting import until, until_answered

pytestmark = pytest.mark.integration

ROUNDS = 3


@dataclass
class Channel:
    """Requests over one channel, one after another."""

    ask: Callable[[], Awaitable[object]]
    answered: int = 0
    failures: list[str] = field(default_factory=list)

    async def run(self) -> None:
        while True:
            try:
                await self.ask()
            except Exception as error:
                self.failures.append(repr(error))
            self.answered += 1


def store_of(etcd: TlsEtcd, files: IdentityFiles) -> EtcdStore:
    tls = TlsFiles(files.bundle_path, files.svid_path, files.key_path)
    return EtcdStore(
        EtcdClientConfig(etcd.cluster.endpoints, tls=tls, request_timeout_s=30), CollectorRegistry()
    )


async def shown_at(address: str, asking: IdentityFiles) -> int:
    """Return the serial number of the certificate that a server presents to a new connection."""
    context = client_ssl_context(asking)
    host, _, port = address.rpartition(":")
    _, writer = await asyncio.open_connection(host, int(port), ssl=context, server_hostname="x.invalid")
    found: ssl.SSLObject = writer.get_extra_info("ssl_object")
    der = found.getpeercert(True)
    writer.close()
    assert der is not None
    return load_certificate(der).serial_number


def serial(files: IdentityFiles) -> int:
    return load_pem_chain(files.svid_path.read_bytes())[0].serial_number


@dataclass
class World:
    """etcd, a manager and its addresses."""

    etcd: TlsEtcd
    app: ManagerApp
    api: str
    xds: str


@pytest.fixture
async def world(etcd: TlsEtcd, tmp_path: Path) -> AsyncIterator[World]:
    """A manager on an etcd with authentication, and two declared clusters."""
    await etcd.bootstrap("eu", "us")
    files = etcd.pki.manager()
    tls = {"ca": files.bundle_path, "certificate": files.svid_path, "key": files.key_path}
    api, xds = (f"127.0.0.1:{free_port()}" for _ in range(2))
    settings = {
        "name": "m1",
        "etcd": {
            "endpoints": list(etcd.cluster.endpoints),
            "tls": {name: str(path) for name, path in tls.items()},
        },
        "api": {"listen": api},
        "xds": {"listen": xds},
        "state_dir": str(tmp_path / "state"),
        "identity": {"dir": str(files.directory)},
    }
    config = tmp_path / "manager.yaml"
    config.write_text(yaml.safe_dump(settings))
    store = store_of(etcd, files)
    puts = [Put(keys.document(document.key), codec.encode(document)) for document in documents()]
    await store.commit([], puts + reports(etcd.pki))
    await store.close()
    app = ManagerApp(load_settings(ManagerSettings, config, {}))
    serving = asyncio.create_task(app.serve())
    try:
        await until(lambda: serving.done() or len(app.assignment_digests()) == 2)
        assert not serving.done()
        yield World(etcd, app, api, xds)
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)


@asynccontextmanager
async def background(*work: Awaitable[object]) -> AsyncIterator[None]:
    tasks = [asyncio.ensure_future(each) for each in work]
    try:
        yield
        assert not [task for task in tasks if task.done()]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def writing(store: EtcdStore, key: str) -> Callable[[], Awaitable[None]]:
    """Write one key repeatedly. Each write compares the last one, so it is safe to retry."""
    revision = 0

    async def write() -> None:
        nonlocal revision
        revision = (await store.commit([Compare(key, revision)], [Put(key, b"{}")])).revision

    return write


@asynccontextmanager
async def busy(world: World) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Send requests on every channel, and require success. Yield a function that waits for more."""
    etcd, pki = world.etcd, world.etcd.pki
    users = {"agent": pki.agent("eu"), "manager": pki.manager(), "dns": pki.dns("d1")}
    places = {"agent": "clusters/eu/load/0", "manager": "config/x", "dns": "witnesses/d1/x"}
    taken: list[XdsSnapshot] = []
    line = ReconnectingManagerClient([world.xds], "eu", pki.agent("eu"), CollectorRegistry())
    channels: dict[str, Channel] = {}

    async def answered() -> None:
        before = {name: channel.answered for name, channel in channels.items()}
        await until(lambda: all(c.answered > before[n] + 3 for n, c in channels.items()))

    async with AsyncExitStack() as stack:
        for name, files in users.items():
            store = store_of(etcd, files)
            stack.push_async_callback(store.close)
            channels[f"{name}-etcd"] = Channel(writing(store, places[name]))
        client = await stack.enter_async_context(ApiClient([world.api], pki.operator().directory))
        channels["cli-api"] = Channel(lambda: client.get("session"))
        host, _, port = world.api.rpartition(":")
        probe = ReadyConnection(host, int(port), "manager.gtm.internal", client_ssl_context(pki.dns("d1")))
        stack.callback(probe.close)

        async def reach() -> None:
            outcome = await probe.probe(10)
            assert outcome.ok, outcome.failure_reason
            probe.close()  # the next one is a new handshake

        channels["witness-manager"] = Channel(reach)
        follow = line.run(None, taken.append, lambda: None)
        watch = watch_identity(pki.agent("eu"), line.renew, poll_s=0.05)
        async with background(follow, watch, *(channel.run() for channel in channels.values())):
            await until(lambda: bool(taken))
            yield answered
    assert not {name: channel.failures for name, channel in channels.items() if channel.failures}


def everybody(pki: LabPki) -> tuple[IdentityFiles, ...]:
    """Return all identities that the control plane's CA has issued."""
    return pki.agent("eu"), pki.manager(), pki.dns("d1"), pki.operator(), pki.etcd()


async def test_no_request_fails_while_every_certificate_is_replaced(world: World) -> None:
    pki = world.etcd.pki
    async with busy(world) as answered:
        for _ in range(ROUNDS):
            pki.renew(*everybody(pki))
            await answered()
    servers = {world.api: pki.manager(), world.xds: pki.manager(), world.etcd.endpoint: pki.etcd()}
    for address, files in servers.items():
        assert await shown_at(address, pki.operator()) == serial(files), address


@pytest.mark.parametrize("etcd", [3], indirect=True)
async def test_no_request_fails_while_the_control_planes_root_is_replaced(
    world: World, tmp_path: Path
) -> None:
    """etcd reads its trusted CAs only at startup, so its members restart one at a time."""
    pki, control = world.etcd.pki, world.etcd.pki.control.directory
    former = pki.control.bundle().x509_authorities
    async with busy(world) as answered:
        ran = await Command(tmp_path)("ca", "rotate", str(control), "--root")
        assert ran.code == 0, ran
        pki.renew(*everybody(pki))
        await answered()
        for member in world.etcd.cluster.members:
            await member.kill()
            await member.start()
            await answered()
        for _ in ("the new root signs", "the former one has left"):
            pass_time(control)
            pki.renew(*everybody(pki))
            await answered()
    assert set(former).isdisjoint(pki.manager().load().bundle.x509_authorities)


async def test_servers_use_a_clients_new_identity_from_its_next_connection(world: World) -> None:
    """Replacing the identity in a process's directory changes its rights, because nothing is cached."""
    etcd, pki, authority = world.etcd, world.etcd.pki, world.etcd.pki.root / "authorities" / CONTROL
    agent, operator = pki.agent("eu"), pki.operator("op")
    taken: list[XdsSnapshot] = []
    line = ReconnectingManagerClient([world.xds], "eu", agent, CollectorRegistry())
    store = store_of(etcd, agent)
    follow = line.run(None, taken.append, lambda: None)
    async with background(follow, watch_identity(agent, line.renew, poll_s=0.05)):
        digests = world.app.assignment_digests()
        assert digests["eu"] != digests["us"]
        await until(lambda: bool(taken) and taken[-1].digest() == world.app.assignment_digests()["eu"])
        issue_identity(authority, "agent", "us", agent.directory)
        await until(lambda: taken[-1].digest() == world.app.assignment_digests()["us"])
        await store.commit([], [Put("clusters/us/load/0", b"{}")])
    await store.close()
    issue_identity(authority, "operator", "other", operator.directory)

    async def renamed() -> bool:
        async with ApiClient([world.api], operator.directory) as client:
            return bool((await client.get("session"))["name"] == "other")

    await until_answered(renamed)
