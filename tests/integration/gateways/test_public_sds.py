# SPDX-License-Identifier: Apache-2.0
"""The public certificate, from an external SDS server to a real gateway's TLS handshakes."""

import asyncio
import json
import ssl
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import yaml
from aioquic.asyncio.client import connect
from aioquic.quic.configuration import QuicConfiguration
from prometheus_client import CollectorRegistry

from gtm.identity.ca.operations import init_trust_domain
from gtm.incidents.certificates import server_certificate_incidents
from gtm.model.ids import Position
from gtm.xds.resource import make_snapshot
from gtm.xds.resources.tls.secrets import key_pair
from gtm.xds.server.grpc_server import SnapshotCache, XdsServer
from tests.integration.agent.stage import SmallManager, Stage, stage
from tests.integration.agent.test_agent import xds_config
from tests.integration.gateways.test_partners import status_of
from tests.support.envoy import eventually
from tests.support.pki import Leaf, forge

pytestmark = pytest.mark.integration

HOST, SECRET = "web.shop.example.com", "shop-certificate"


class Issuer:
    """A CA with an SDS server, and clients that trust it. A certificate's name contains its number."""

    def __init__(self, eu: Stage) -> None:
        self._eu = eu
        self._anchors = init_trust_domain(eu.folder / "authority", "public.test").bundle().pem()
        self._board = SnapshotCache()

    def issue(self, number: int, starts_s: float = -300) -> None:
        leaf = Leaf(dns_names=(HOST, f"n{number}.example.com"), starts_s=starts_s)
        pair = forge(self._eu.folder / "authority", leaf)
        self._board.publish("all", make_snapshot(Position(1, number), [key_pair(SECRET, *pair)]))

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        server = XdsServer(
            self._board, view_for_peer=lambda _peer, _node: "all", registry=CollectorRegistry()
        )
        await server.start(f"unix:{self._eu.public_sds}", None)
        try:
            yield
        finally:
            await server.stop()

    @asynccontextmanager
    async def connection(self, name: str) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        tls = ssl.create_default_context(cadata=self._anchors.decode())
        both = await asyncio.open_connection("127.0.0.1", self._eu.public, ssl=tls, server_hostname=name)
        try:
            yield both
        finally:
            both[1].transport.abort()

    async def is_shown(self, number: int) -> bool:
        """Whether TCP and QUIC handshakes both present this certificate."""
        name = f"n{number}.example.com"
        quic = QuicConfiguration(
            alpn_protocols=["h3"], server_name=name, cadata=self._anchors, idle_timeout=5
        )
        try:
            async with (
                self.connection(name) as tcp,
                connect("127.0.0.1", self._eu.public, configuration=quic),
            ):
                return await status_of(tcp, HOST) == 200
        except OSError:
            return False


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[tuple[Stage, SmallManager]]:
    """With a manager, and an agent whose gateway names a secret."""
    async with stage(tmp_path) as made:
        settings = yaml.safe_load(made.config.read_text())
        settings["gateways"][0] |= {"public_secret": SECRET, "http3": True}
        made.config.write_text(yaml.safe_dump(settings))
        with tempfile.TemporaryDirectory() as short:  # as a socket's path must be
            made.public_sds = Path(short, "sds.sock")
            async with made.manager() as manager, made.agent():
                yield made, manager


@pytest.fixture
def eu(fleet: tuple[Stage, SmallManager]) -> Stage:
    return fleet[0]


async def differences(eu: Stage) -> dict[str, str]:
    """Return the differences that `gtm xds config --diff --admin` reports, by name."""
    _, out, _ = await xds_config(eu, "--diff", "--admin", eu.admin, "--output", "json")
    return {row["name"]: row["differs"] for row in json.loads(out)}


async def test_an_sds_certificate_is_served_renewed_and_kept_when_the_server_stops(eu: Stage) -> None:
    async def holds_all() -> bool:
        return not await differences(eu)

    issuer = Issuer(eu)
    issuer.issue(1)
    async with eu.envoy():
        async with issuer.serving():
            await eventually(lambda: issuer.is_shown(1), "the first certificate")
            async with issuer.connection(HOST) as kept:
                assert await status_of(kept, HOST) == 200
                issuer.issue(2)
                await eventually(lambda: issuer.is_shown(2), "the second certificate")
                assert await status_of(kept, HOST) == 200
        assert (await issuer.is_shown(1), await issuer.is_shown(2)) == (False, True)
        assert await eu.metric("gtm_relay_faults") == 0
        await eventually(holds_all, "no difference")


async def test_only_the_public_listener_waits_for_the_sds_server(eu: Stage) -> None:
    issuer = Issuer(eu)
    issuer.issue(1)
    async with eu.envoy():
        await eu.answered_by("b0", "b1")
        assert not await issuer.is_shown(1)
        assert await eu.ask(eu.public, HOST) == 0, "nor in plaintext"
        assert SECRET in await differences(eu)
        async with issuer.serving():
            await eventually(lambda: issuer.is_shown(1), "the certificate")


async def test_an_envoy_without_the_sds_server_in_its_bootstrap_serves_only_its_other_listeners(
    eu: Stage,
) -> None:
    eu.public_sds = None
    async with eu.envoy():
        await eu.answered_by("b0", "b1")
        assert "not received from its SDS server" in (await differences(eu))[SECRET]
        assert await eu.ask(eu.public, HOST) == 0


async def test_an_overdue_sds_certificate_is_an_incident_until_it_is_renewed(
    fleet: tuple[Stage, SmallManager],
) -> None:
    eu, manager = fleet

    def summaries() -> list[str]:
        return [incident.summary for incident in server_certificate_incidents(manager.world, time.time())]

    issuer = Issuer(eu)
    issuer.issue(1, starts_s=-86400)
    async with eu.envoy(), issuer.serving():
        await eu.until(lambda: "the certificate at gateway" in "".join(summaries()), "the incident")
        issuer.issue(2)
        await eu.until(lambda: not summaries(), "the end of the incident")
