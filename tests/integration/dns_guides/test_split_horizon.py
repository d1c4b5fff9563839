# SPDX-License-Identifier: Apache-2.0
"""The guide to inside and outside answers, with every row of its failure table."""

import re

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.integration.dns_guides.shell import Guide, needs

pytestmark = needs("dig")

GUIDE = Guide("docs/dns/answers.md", "Give inside and outside clients different answers")
# A stall of the test's web servers must not fail a check.
MANIFEST = GUIDE.block("kind: ClientMap").replace("interval: 2s", "interval: 200ms, timeout: 45s")
PRIVATE, PUBLIC = "10.0.0.10", "203.0.113.10"
# The kernel gives a query to a local address a source address in the same network.
INSIDE, OUTSIDE = GUIDE.block("dig +short").splitlines()
UNHEALTHY = {
    "Neither": set(),
    "The private address": {PRIVATE},
    "Both": {PRIVATE, PUBLIC},
    "The public address": {PUBLIC},
}


async def until_answers(shell, query, addresses, fails_open):
    """Wait until only these addresses are served. An extended error shows that gtm has seen all fail."""
    full_response = query.replace("+short", "")
    await shell.until_output(full_response, r"EDE: 0" if fails_open else r"(?s)\A(?!.*EDE: 0)")
    expected = "|".join(addresses)
    await shell.until_output(f"for _ in 1 2 3 4; do {query}\ndone | sort -u", rf"\A(({expected})\n)+\Z")


async def test_inside_and_outside_clients_get_the_answers_in_the_table(shell):
    unhealthy = set()

    async def respond(request):
        address, _ = request.get_extra_info("sockname")
        return web.Response(status=503 if address in unhealthy else 200)

    async with (
        RawTestServer(respond, host=PRIVATE, port=80),
        RawTestServer(respond, host=PUBLIC, port=80),
        shell.gtm_up(GUIDE.block("gtm up"), "gtm", MANIFEST),
    ):
        for query in (INSIDE, OUTSIDE, OUTSIDE.replace("dig", "dig +subnet=10.1.0.0/24")):
            await shell.until_output(query, rf"\A{query.rpartition('# ')[2]}\n\Z")
        await shell.until_output("gtm status")
        assert "file_warning" not in shell.path("gtm/log").read_text()

        for row, addresses in UNHEALTHY.items():
            unhealthy = addresses
            (cells,) = re.findall(rf"^\| {row} \|(.*)\|(.*)\|$", GUIDE.text, re.MULTILINE)
            inside, outside = (re.findall(r"`(.*?)`", cell) for cell in cells)
            await until_answers(shell, INSIDE, inside, fails_open=unhealthy == {PRIVATE, PUBLIC})
            await until_answers(shell, OUTSIDE, outside, fails_open=PUBLIC in unhealthy)
