# SPDX-License-Identifier: Apache-2.0
"""A witness checks a slow application's ingress across a link that delays and drops real packets."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from gtm.store import keys
from gtm.store.codec import decode
from tests.support.checked_ingress import WEB, Ingress
from tests.support.checked_servers import Ca, server_context
from tests.support.lossy_link import REMOTE_ADDRESS, TUN_DEVICE, LossyLink
from tests.support.network import SKIP_REASON, own_network
from tests.support.stream_server import StreamServer

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.skipif(not Path(TUN_DEVICE).exists(), reason="the link needs a TUN device"),
]
HOSTS = ("a.shop.test", "b.shop.test", "c.shop.test")


@asynccontextmanager
async def tls_server(handle, context):
    """Yield a port, and close all connections at the end, because the link may drop a client's reset."""

    async def serve(reader, writer):
        transport = writer.transport
        try:
            with suppress(OSError):
                await writer.start_tls(context)
                await handle(reader, writer)
        finally:
            transport.abort()

    async with StreamServer(serve, "0.0.0.0") as server:
        yield server.port


async def verdicts(store):
    """Return the results of the HTTP and TCP checks in the witness's stored votes."""
    found = set()
    for entry in (await store.list(keys.target_votes("eu", WEB))).entries:
        votes = decode(entry.key, entry.value)
        results = (*votes.targets.values(), *votes.hosts.values())
        found |= {("http", vote.healthy) for each in results for vote in each.values()}
    for entry in (await store.list(keys.vantage("eu", "us"))).entries:
        gateways = decode(entry.key, entry.value).gateways.values()
        found |= {("tcp", gateway.public) for gateway in gateways if gateway.public is not None}
    return found


def fewest_requests(ingress):
    counts = Counter(header for _, header in ingress.requests)
    return min(counts[f"Host: {host}"] for host in HOSTS)


async def test_a_3_s_response_on_a_300_ms_link_with_packet_loss_fails_no_check(tmp_path):
    ingress, seen = Ingress(REMOTE_ADDRESS), set()
    context = server_context(Ca(tmp_path).issue("shop.test"))
    with own_network(), LossyLink() as link:
        async with tls_server(ingress.handle, context) as ingress.port:
            try:
                await ingress.export(*HOSTS, tls=True)
                await ingress.restart_witness()
                await ingress.gets_vote(healthy=True)
                link.delay_s, link.loss, ingress.delay_s = 0.15, 0.005, 3.0
                ingress.requests.clear()
                async with asyncio.timeout(120):
                    # Three failures fail a host, and the fourth request follows the third result.
                    while link.dropped < 2 or fewest_requests(ingress) < 4:
                        await asyncio.sleep(0.05)
                        seen |= await verdicts(ingress.store)
            finally:
                await ingress.stop_witness()
    assert seen == {("http", True), ("tcp", True)}
