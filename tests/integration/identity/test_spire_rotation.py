# SPDX-License-Identifier: Apache-2.0
"""Two clusters with real agents and gateways, while each cluster's SPIRE replaces its CA again and again."""

import asyncio
import shutil
import time
from contextlib import AsyncExitStack
from datetime import UTC, datetime

import aiohttp
import pytest
from cryptography import x509

from gtm.federation.status import trust_bundle_alerts, trust_bundle_statuses
from gtm.identity.svid import load_pem_chain
from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.routing.compute import compute_plan
from gtm.xds.gateway.bootstrap import SpireAgentSocket
from tests.integration.agent.two_clusters import ADDRESSES, two_clusters
from tests.support.envoy import eventually
from tests.support.pki import CONTROL, cluster_trust_domain
from tests.support.spire import find_spire, running_agent, running_spire
from tests.support.tcp_backend import answers, dial

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.skipif(find_spire("spire-agent") is None, reason="no SPIRE agent: run `.ci/setup spire`"),
]

CA_LIFETIME_S, ROTATIONS = 150, 3
LIFETIMES = f'ca_ttl = "{CA_LIFETIME_S}s"\ndefault_x509_svid_ttl = "{CA_LIFETIME_S // 6}s"'
"""SPIRE activates a CA every half lifetime. It acts only every 10 s, which rules out much shorter ones.
An agent's connections last up to 30 s, so it rejects some load reports from certificates this short."""
HOST = {"host": "db.shop.global:80"}


async def start_spire(stack, directory, cluster):
    """Return the Workload API socket of a cluster's own SPIRE."""
    server = running_spire(directory / "server", cluster_trust_domain(cluster), LIFETIMES)
    spire = await stack.enter_async_context(server)
    await spire.register(f"/gtm/agent/{cluster}", "-dns", "agent.gtm.internal")
    await spire.register(f"/gtm/gateway/{cluster}")
    return await stack.enter_async_context(running_agent(spire, directory / "node"))


def use_spire(fleet, sockets):
    for site in fleet.initial_sites:
        own, socket = site.directory / "identity", sockets[site.name]
        shutil.copytree(fleet.pki.agent_folder(site.name) / "control", own / "control")
        site.agent_settings = {"identity": {"dir": str(own), "spire": {"socket": str(socket)}}}
        site.spire = SpireAgentSocket(socket)


def issuer(site):
    """Return the key ID of the CA that signed the gateways' current certificate."""
    leaf = load_pem_chain((site.directory / "identity/gateway/svid.pem").read_bytes())[0]
    return leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier


def problems(world):
    """Return every incident, bundle alert and failed link."""
    facts = LocalProcessHealth(unix_time_s=time.time())
    return [
        *(each.summary for each in compute_incidents(world, compute_plan(world)[0], facts)),
        *trust_bundle_alerts(trust_bundle_statuses(world, CONTROL, datetime.now(UTC))),
        *(f"{name}: {each.failed_links}" for name, each in world.heartbeats.items() if each.failed_links),
    ]


async def count(site, pattern):
    return sum((await site.envoy.counters(pattern)).values())


@pytest.mark.timeout(900)
async def test_three_ca_rotations_open_no_incident_and_cut_no_stream(tmp_path):
    async with AsyncExitStack() as stack:
        sockets = {name: await start_spire(stack, tmp_path / f"spire-{name}", name) for name in ADDRESSES}
        fleet = await stack.enter_async_context(two_clusters(tmp_path, lambda new: use_spire(new, sockets)))
        eu, us = sites = fleet.initial_sites
        await fleet.record("us")
        await us.reports(is_open=True)
        session = await stack.enter_async_context(aiohttp.ClientSession(headers=HOST))
        url = f"http://{eu.address}:{eu.egress}"

        async def calls_reach_us():
            # Each TCP connection needs a new handshake between the gateways.
            if await answers(eu.address, fleet.db_port) != "us":
                return False
            async with session.get(f"{url}/body") as response:
                return response.status == 200 and (await response.json())["backend"] == "us"

        await eventually(calls_reach_us, "eu's calls reach us")
        await eventually(lambda: not problems(fleet.manager.world), "the fleet is healthy")
        stream = await stack.enter_async_context(session.ws_connect(f"{url}/socket"))
        line = await dial(eu.address, fleet.db_port)
        stack.push_async_callback(line.close)
        issuers, passed_checks, first_seen = {site: set() for site in sites}, [], {}

        async def is_done():
            await asyncio.sleep(0.5)
            for problem in problems(fleet.manager.world):
                first_seen.setdefault(problem, time.strftime("%X"))
            assert await calls_reach_us()
            assert await line.echo("ping")
            await stream.send_str("ping")
            assert await stream.receive_str() == "us: ping"
            for site in sites:
                issuers[site].add(issuer(site))
            if any(len(seen) <= ROTATIONS for seen in issuers.values()):
                return False
            passed = {site: await count(site, "gtm-link-peers.upstream_rq_200$") for site in sites}
            passed_checks.append(passed)
            has_signal = "us" in fleet.manager.world.signal_reports
            return has_signal and all(passed[site] > passed_checks[0][site] for site in sites)

        await eventually(is_done, "links and signals work after the last rotation", 4 * CA_LIFETIME_S)
        assert first_seen == {}
        for site in sites:
            assert await count(site, "ssl.fail_verify_(error|san)") == 0
