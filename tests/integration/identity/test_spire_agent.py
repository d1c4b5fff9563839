# SPDX-License-Identifier: Apache-2.0
"""An agent and its gateway get their identities and renewals from a real SPIRE agent."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from aiohttp import web
from cryptography import x509

from gtm.identity.mtls.ssl_context import public_server_context
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.sources.workload_api import WorkloadSource, own_svid_selector
from gtm.identity.spiffe_id import AGENT, MANAGER
from gtm.identity.svid import load_pem_chain
from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import SpireAgentSocket, render_bootstrap
from gtm_agent.identities import AgentIdentityFiles, fetch_identities
from gtm_agent.settings import AgentSettings
from tests.integration.agent.stage import Stage, stage
from tests.integration.gateways.test_identity import serials
from tests.support.envoy import REPORTS_LOAD, Envoy, eventually
from tests.support.pki import CONTROL, cluster_trust_domain
from tests.support.ports import free_port
from tests.support.spire import Spire, find_spire, running_agent, running_spire
from tests.support.tls_site import serving

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        find_spire("spire-agent") is None, reason="no SPIRE agent: `.ci/setup spire` builds one"
    ),
]

SHORT = ("-x509SVIDTTL", "20")
"""Seconds; SPIRE issues anew at half of that."""


@dataclass(frozen=True)
class Node:
    """A machine with a SPIRE agent on it."""

    spire: Spire
    socket: Path


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    """A SPIRE server for cluster eu's trust domain, and a local SPIRE agent."""
    async with (
        running_spire(tmp_path / "spire", cluster_trust_domain("eu")) as spire,
        running_agent(spire, tmp_path / "node") as socket,
    ):
        yield Node(spire, socket)


def leaf(folder: Path) -> x509.Certificate:
    return load_pem_chain(IdentityFiles(folder).load().chain_pem)[0]


def serial(folder: Path) -> str:
    """Return the serial number in Envoy's format."""
    return f"{leaf(folder).serial_number:x}"


def live_on(socket: Path, prepared: Stage) -> Path:
    """Replace the agent's cluster identities with the SPIRE socket. Return the gateway's directory."""
    own = prepared.pki.agent_folder("eu")
    for name in ("cluster", "gateway"):
        shutil.rmtree(own / name)
    settings = yaml.safe_load(prepared.config.read_text())
    settings["identity"]["spire"] = {"socket": str(socket)}
    prepared.config.write_text(yaml.safe_dump(settings))
    return own / "gateway"


async def test_an_agent_and_its_gateway_use_spires_renewals_without_a_failed_request(
    node: Node, tmp_path: Path
) -> None:
    """After its first certificate has expired, the gateway still connects to a restarted agent."""
    await node.spire.register("/gtm/agent/eu", "-dns", "agent.gtm.internal", *SHORT)
    await node.spire.register("/gtm/gateway/eu", *SHORT)
    async with AsyncExitStack() as stack:
        prepared = await stack.enter_async_context(stage(tmp_path / "stage"))
        gateway = live_on(node.socket, prepared)
        await stack.enter_async_context(prepared.manager())
        async with prepared.agent():
            await eventually((gateway / "svid.pem").exists, "an identity from SPIRE")
            first = leaf(gateway).not_valid_after_utc
            envoy = await stack.enter_async_context(prepared.envoy(spire=SpireAgentSocket(node.socket)))
            await prepared.answered_by("b0", "b1")
            answers: list[str | int] = []
            asking = asyncio.create_task(keep_asking(prepared, answers))
            for _ in range(2):
                await renewed(gateway, envoy)
            await eventually(lambda: datetime.now(UTC) > first, "the first identity ends")
            asking.cancel()
            await asyncio.gather(asking, return_exceptions=True)
            assert set(answers) == {"b0", "b1"}
        prepared.write_services(prepared.backends[:1])
        async with prepared.agent():
            await prepared.answered_by("b0")


async def test_a_gateway_rejects_an_xds_server_with_another_identity_of_its_trust_domain(
    node: Node, tmp_path: Path
) -> None:
    """SPIRE's bundle covers the whole trust domain, so only the SAN check rejects this server."""
    await node.spire.register("/gtm/gateway/eu")
    await node.spire.register("/gtm/agent/us")
    other, admin = tmp_path / "other", f"127.0.0.1:{free_port()}"
    await WorkloadSource(node.socket, {other: own_svid_selector(AGENT)}).wait_for_svids()
    async with serving(web.Application(), public_server_context(IdentityFiles(other))) as port:
        bootstrap = render_bootstrap(
            node_id="eu-gw-1",
            cluster="eu",
            trust_domain=cluster_trust_domain("eu"),
            locality=Locality("eu"),
            agent_address=f"127.0.0.1:{port}",
            identity_source=SpireAgentSocket(node.socket),
            admin_address=admin,
            send_load_reports=REPORTS_LOAD,
        )
        envoy = await Envoy.start(tmp_path / "envoy", bootstrap, admin)
        try:

            async def refused() -> bool:
                return any((await envoy.counters("cluster.gtm-agent.ssl.fail_verify_san")).values())

            await eventually(refused, "the gateway refuses another's identity")
        finally:
            await envoy.kill()


async def keep_asking(prepared: Stage, answers: list[str | int]) -> None:
    while True:
        answers.append(await prepared.ask())


async def renewed(gateway: Path, envoy: Envoy) -> None:
    """Wait until the directory has a new identity and Envoy presents it."""
    before = serial(gateway)
    await eventually(lambda: serial(gateway) != before, "another identity from SPIRE")

    async def shown() -> bool:
        page = await envoy.get("/certs")
        return bool(page) and serial(gateway) in serials(page)

    await eventually(shown, "the gateway shows it")


async def test_all_identities_of_an_agent_may_come_from_spire(node: Node, tmp_path: Path) -> None:
    """A second SPIRE agent on the same machine issues the control plane identity."""
    await node.spire.register("/gtm/agent/eu", "-dns", "agent.gtm.internal")
    await node.spire.register("/gtm/gateway/eu")
    async with (
        running_spire(tmp_path / "control", CONTROL) as spire,
        running_agent(spire, tmp_path / "beside") as control,
    ):
        await spire.register("/gtm/agent/eu", "-dns", "agent-eu")
        settings = AgentSettings.model_validate(
            {
                "cluster": "eu",
                "etcd": {"endpoints": ["127.0.0.1:1"]},
                "managers": ["127.0.0.1:1"],
                "xds": {"listen": "127.0.0.1:1"},
                "api": {"listen": "127.0.0.1:1"},
                "state_dir": str(tmp_path),
                "identity": {
                    "dir": str(tmp_path / "own"),
                    "spire": {"socket": str(node.socket), "control_socket": str(control)},
                },
                "sources": [{"static": {"path": "services.yaml"}}],
                "gateways": [{"name": "eu-gw-1", "address": "127.0.0.1", "ingress": 1}],
            }
        )
        await fetch_identities(settings)
    own = AgentIdentityFiles(settings)
    assert [files.current().spiffe_id.trust_domain for files in own.in_use] == [
        CONTROL,
        *(cluster_trust_domain("eu"),) * 2,
    ]
    assert "CN=agent-eu" in leaf(tmp_path / "own" / "control").subject.rfc4514_string().split(",")


async def test_the_first_dns_name_of_an_entry_becomes_the_user_in_etcd(node: Node, tmp_path: Path) -> None:
    """Managers are registered as in docs/operations/certificates.md."""
    await node.spire.register("/gtm/manager/m1", "-dns", "manager", "-dns", "manager.gtm.internal")
    folder = tmp_path / "manager"
    await WorkloadSource(node.socket, {folder: own_svid_selector(MANAGER)}).wait_for_svids()
    assert "CN=manager" in leaf(folder).subject.rfc4514_string().split(",")
