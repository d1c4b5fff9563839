# SPDX-License-Identifier: Apache-2.0
"""Two `gtm up` name servers that are peers, set up from the manual's own text.

Commands that run in the directory `ns1` or `ns2` find that node. The `shell` fixture gives the network.
"""

import json
import os
import signal
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from tests.integration.dns_guides.shell import Guide
from tests.support.drill_sites import HOST, NS1, NS2, SITES, Sites, manifest, resolver

GUIDE = Guide("../operations/drain")
_CUT = "pref 10 ipproto tcp dport 5379 blackhole"


class PeerNode:
    def __init__(self, shell, name, address, api_port):
        self.name, self.address = name, address
        self._shell, self._stack = shell, AsyncExitStack()
        flags = f"--listen {address}:53 --api-listen 127.0.0.1:{api_port} {GUIDE.inline('-c /etc/gtm/')}"
        self._command = f"sh -c 'echo $$ > pid && exec gtm up {flags}'"

    async def start(self):
        await self._stack.enter_async_context(self._shell.server(self._command, self.name, "gtm is serving"))

    def signal(self, signal_number):
        """Signal only the main process. Its DNS workers keep answering."""
        os.kill(int(self._shell.path(f"{self.name}/pid").read_text()), signal_number)

    async def stop(self):
        with suppress(OSError):
            self.signal(signal.SIGCONT)
        await self._stack.aclose()

    async def gtm(self, line):
        return await self._shell.run(f"COLUMNS=500 GTM_STATE_DIR=gtm-state gtm {line}", self.name)

    async def json(self, line):
        return json.loads(await self._shell.output(f"gtm {line} -o json", self.name))

    async def overrides(self):
        return [row for row in await self.json("override list") if row["remaining_s"] != 0]

    async def until_answer(self, site):
        await self._shell.until_output(f"dig +short @{self.address} {HOST}", rf"\A{SITES[site]}\n\Z")


@asynccontextmanager
async def peer_nodes(shell, text=None):
    """Run ns1 and ns2 on copies of one file."""
    await shell.output(GUIDE.block("openssl rand"))
    shell.write("/etc/gtm/up.yaml", GUIDE.block("secret_file:"))
    nodes = PeerNode(shell, "ns1", NS1, 8480), PeerNode(shell, "ns2", NS2, 8481)
    async with AsyncExitStack() as stack:
        for node in nodes:
            shell.write(f"{node.name}/gtm.yaml", text or manifest(second_server="independent"))
            stack.push_async_callback(node.stop)
            await node.start()
        yield nodes


@asynccontextmanager
async def own_service_on_two_nodes(shell, text=None):
    """Like `own_service`. Yields the sites and both nodes."""
    async with Sites(shell).running() as sites, peer_nodes(shell, text) as (ns1, ns2), resolver(shell):
        await shell.until_output("gtm status", directory="ns2")
        await ns2.until_answer("eu")
        yield sites, ns1, ns2


@asynccontextmanager
async def cut_link(shell):
    """Cut the peers' link in the test's own network. DNS and the health checks still work."""
    # The rule for local addresses comes first by default.
    await shell.output(f"ip rule add pref 100 lookup local; ip rule del pref 0; ip rule add {_CUT}")
    try:
        yield
    finally:
        await shell.output(f"ip rule del {_CUT}; ip rule add pref 0 lookup local; ip rule del pref 100")
