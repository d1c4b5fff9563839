# SPDX-License-Identifier: Apache-2.0
"""The public certificate, from an agent's files over SDS to a real gateway's TLS handshakes."""

import asyncio
import ssl
from pathlib import Path

import pytest
import yaml

from gtm.identity.ca.operations import init_trust_domain
from tests.integration.agent.stage import Stage, stage
from tests.integration.gateways.test_partners import status_of
from tests.support.envoy import eventually
from tests.support.pki import Leaf, forge

pytestmark = pytest.mark.integration

HOST = "web.shop.example.com"


def issue(folder: Path, name: str) -> Path:
    """Return a directory with a new key pair, laid out like a Kubernetes Secret."""
    chain, key = forge(folder / "authority", Leaf(dns_names=(HOST, name)))
    (folder / name).mkdir()
    (folder / name / "tls.crt").write_bytes(chain)
    (folder / name / "tls.key").write_bytes(key)
    return folder / name


def mount(eu: Stage, live: Path) -> None:
    """Make the agent read the key pair in this directory."""
    settings = yaml.safe_load(eu.config.read_text())
    settings["gateways"][0] |= {"public_certificate": f"{live}/tls.crt", "public_key": f"{live}/tls.key"}
    eu.config.write_text(yaml.safe_dump(settings))


async def test_a_renewed_certificate_is_served_without_a_failed_request_or_a_restart(tmp_path: Path) -> None:
    authority, live = init_trust_domain(tmp_path / "authority", "public.test"), tmp_path / "live"
    client = ssl.create_default_context(cadata=authority.bundle().pem().decode())
    live.symlink_to(issue(tmp_path, "first"))
    async with stage(tmp_path) as eu:
        mount(eu, live)

        async def connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            return await asyncio.open_connection("127.0.0.1", eu.public, ssl=client, server_hostname=HOST)

        async def shows(name: str) -> bool:
            """Whether a new connection gets this certificate. The old connection must still work."""
            reader, writer = await connect()
            try:
                assert [await status_of(each, HOST) for each in ((reader, writer), kept)] == [200, 200]
                return ("DNS", name) in writer.get_extra_info("peercert")["subjectAltName"]
            finally:
                writer.transport.abort()

        async def noticed() -> bool:
            assert await shows("second")
            return await eu.metric("gtm_relay_errors_total") > 0

        async with eu.manager(), eu.agent(), eu.envoy() as envoy:
            await eu.answered_by("b0", "b1")
            await envoy.wait_listening("public")
            kept = await connect()
            try:
                assert await shows("first")
                # Both at once, as a kubelet does it.
                (tmp_path / "next").symlink_to(issue(tmp_path, "second"))
                (tmp_path / "next").replace(live)
                await eventually(lambda: shows("second"), "the second certificate")
                # One after the other; endpoints go on changing while they don't fit, or one is missing.
                third = issue(tmp_path, "third")
                (third / "tls.crt").replace(live / "tls.crt")
                await eventually(noticed, "the agent has seen half a pair")
                (live / "tls.key").unlink()
                eu.write_services(eu.backends[:1])
                await eu.answered_by("b0")
                (third / "tls.key").replace(live / "tls.key")
                await eventually(lambda: shows("third"), "the third certificate")
                assert set((await envoy.counters("^sds.*update_rejected$")).values()) == {0}
            finally:
                kept[1].transport.abort()
