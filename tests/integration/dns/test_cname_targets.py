# SPDX-License-Identifier: Apache-2.0
"""Unbound validates and follows signed answers for CNAME targets and wildcard hosts."""

import time

import dns.asyncquery
import dns.flags
import dns.message
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.config import OnlineSigningOptions, ServerOptions
from gtm.dns.dnssec.key_dir import write_keys
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from tests.conformance.peers import installed, unbound
from tests.support.dns import CLIENT_MAP, addresses, plan
from tests.support.dns_targets import targets
from tests.support.dnssec import active_pair, signed
from tests.support.ports import free_port

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not installed("unbound"), reason="needs unbound (.ci/setup servers)"),
]

ZONE = "$TTL 60\n@ SOA ns h 1 3600 600 604800 60\n@ NS ns\nns A 127.0.0.1\nedge A 192.0.2.99\n"
SITES = {"cdn": ("edge.shop.corp",)}
MIXED = [f"m{number}.shop.corp" for number in range(4)]


async def test_unbound_validates_cnames_mixed_answers_and_wildcards(tmp_path):
    now, port = int(time.time()), free_port()
    pair = active_pair("shop.corp", now=now)
    write_keys(tmp_path / "keys", [pair], 3600)
    decided = plan(
        cdn=targets("shop.corp", "cdn.shop.corp", cdn=100, sites=SITES),
        mixed=targets(*MIXED, "*.apps.shop.corp", cdn=50, fra=50, sites=SITES),
        canary=targets("canary.shop.corp", fra=99, nyc=1),
    )
    table = compile_table(signed([parse_zone(ZONE, "shop.corp")], [pair], now), decided, CLIENT_MAP)
    anchor = next((tmp_path / "keys").glob("*.key")).read_text().splitlines()[-1]
    options = ServerOptions(dnssec=OnlineSigningOptions(keys=str(tmp_path / "keys")))
    async with WorkerPool(
        [("127.0.0.1", port)], 1, tmp_path / "state", CollectorRegistry(), options=options
    ) as pool:
        await pool.publish(table)
        with unbound(port, ["shop.corp"], anchor, tmp_path) as resolver:

            async def ask(name, rtype):
                query = dns.message.make_query(name, rtype, use_edns=0, flags=dns.flags.RD | dns.flags.AD)
                reply = await dns.asyncquery.tcp(query, "127.0.0.1", 60, resolver.port)
                log = (tmp_path / "unbound.log").read_text()[-2000:]
                assert (reply.rcode(), bool(reply.flags & dns.flags.AD)) == (0, True), (name, rtype, log)
                return tuple(sorted(addresses(reply)))

            assert await ask("shop.corp", "A") == await ask("cdn.shop.corp", "A") == ("192.0.2.99",)
            assert await ask("canary.shop.corp", "AAAA") == ()
            assert await ask("canary.shop.corp", "A")
            found = set()
            for name in (*MIXED, *(f"n{number}.x.apps.shop.corp" for number in range(8))):
                await ask(name, "AAAA")
                await ask(name, "TXT")
                found.add(await ask(name, "A"))
            assert found <= {("192.0.2.99",), ("192.0.2.11", "192.0.2.12")}
            assert ("192.0.2.99",) in found
