# SPDX-License-Identifier: Apache-2.0
"""The node resolves external ALIAS targets, and keeps their last known good addresses."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import dns.asyncquery
import dns.message
import dns.rcode
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.protocol.name import name_from_text
from gtm.dns.supervisor.alias_resolver import AliasResolver
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.support.command import Command, interrupt
from tests.support.dns import addresses
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.integration

TARGET = name_from_text("www.elsewhere.test.")
ELSEWHERE = "$TTL 1\n@ SOA ns admin 1 7200 600 604800 5\n@ NS ns\nns A 192.0.2.1\nwww CNAME w\n"


@asynccontextmanager
async def elsewhere(folder: Path) -> AsyncIterator[tuple[tuple[str, int], WorkerPool]]:
    """Serve the target's zone, in place of a resolver."""
    address = ("127.0.0.1", free_port())
    async with WorkerPool([address], 1, folder, CollectorRegistry()) as pool:
        yield address, pool


async def test_an_alias_keeps_its_last_good_addresses_when_the_lookup_fails(tmp_path: Path) -> None:
    """RFC 2308 section 7: a failure is not a negative answer. RFC 1035 section 3.2.1: the TTL applies."""
    silent = ("127.0.0.1", 1)
    async with elsewhere(tmp_path) as (address, pool):
        await pool.publish(
            compile_table([parse_zone(ELSEWHERE + "w A 203.0.113.7\nw AAAA 2001:db8::7\n", "elsewhere.test")])
        )
        changed = asyncio.Event()
        resolver = AliasResolver([silent, address], timeout_s=5)
        running = asyncio.create_task(resolver.run(changed.set))
        try:
            resolver.set_targets([TARGET])
            async with asyncio.timeout(60):
                await changed.wait()
            found = resolver.addresses[TARGET]
            assert (found.v4, found.v6, found.ttl) == ((b"\xcb\0\x71\7",), (found.v6[0],), 1)
            assert not resolver.errors
            # Its zone says now that there is no such name; it is asked again after the TTL of 1 s.
            await pool.publish(compile_table([parse_zone(ELSEWHERE, "elsewhere.test")]))
            await until(lambda: bool(resolver.errors), deadline_s=60)
            assert "NXDOMAIN" in resolver.errors[0]
            assert resolver.addresses[TARGET] == found
            resolver.set_targets([])
            await until(lambda: not resolver.addresses)
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def test_dns_serve_resolves_an_apex_alias_with_the_configured_resolvers(tmp_path: Path) -> None:
    """RFC 1034 section 3.6.2: an apex cannot have a CNAME, so ALIAS copies the target's addresses."""
    port = free_port()
    (tmp_path / "shop.zone").write_text(
        "$TTL 60\n@ SOA ns admin 1 7200 600 604800 5\n@ NS ns\nns A 192.0.2.1\n@ ALIAS www.elsewhere.test.\n"
    )
    async with elsewhere(tmp_path / "elsewhere") as (address, pool):
        await pool.publish(compile_table([parse_zone(ELSEWHERE + "w A 203.0.113.7\n", "elsewhere.test")]))
        (tmp_path / "dns.yaml").write_text(
            f"listen: [127.0.0.1:{port}]\nworkers: 1\nresolvers: [{address[0]}:{address[1]}]\n"
        )
        process = await Command(tmp_path).start(
            *("dns", "serve", "--zone", f"shop.test={tmp_path / 'shop.zone'}"),
            *("--config", str(tmp_path / "dns.yaml"), "--state-dir", str(tmp_path / "state")),
        )
        assert process.stdout is not None
        try:
            async with asyncio.timeout(60):
                assert await process.stdout.readline()
                query = dns.message.make_query("shop.test", "A")
                reply = await dns.asyncquery.udp(query, "127.0.0.1", 45, port)
                while reply.rcode() == dns.rcode.SERVFAIL:
                    reply = await dns.asyncquery.udp(query, "127.0.0.1", 45, port)
            assert addresses(reply) == ["203.0.113.7"]
            assert reply.answer[0].ttl == 1
        finally:
            await interrupt(process)
