# SPDX-License-Identifier: Apache-2.0
"""Two `gtm up` name servers that are peers, set up from the manual's own text.

Commands that run in the directory `ns1` or `ns2` find that node. The `shell` fixture gives the network.
"""

import json
import os
import signal
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from tests.integration.dns_guides.shell import Guide
from tests.support.drill_sites import HOST, NAME_SERVERS, SITES, Sites, manifest, resolver

GUIDE = Guide("docs/dns/name-servers.md", "Add a second name server")
API_PORTS = {"ns1": 8480, "ns2": 8481}
_CUT = "pref 10 ipproto tcp dport 5379 blackhole"


class PeerNode:
    def __init__(self, shell, name, address, more_flags):
        self.name, self.address = name, address
        self.group_id = API_PORTS[name]
        """Lets a firewall rule match only this node's packets."""
        self._shell, self._stack = shell, AsyncExitStack()
        flags = (
            f"--listen {address}:53 --api-listen 127.0.0.1:{API_PORTS[name]} {GUIDE.inline('-c /etc/gtm/')}"
        )
        in_group = f"setpriv --keep-groups --regid={self.group_id}"
        self._command = f"sh -c 'echo $$ > pid && exec {in_group} gtm up {flags} {more_flags}'"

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


def write_on_both(shell, name, text):
    for node in NAME_SERVERS:
        shell.write(f"{node}/{name}", text)


@asynccontextmanager
async def peer_nodes(shell, text=None, flags=""):
    """Run ns1 and ns2 on copies of one file."""
    await shell.output(GUIDE.block("openssl rand"))
    shell.write("/etc/gtm/up.yaml", GUIDE.block("secret_file:"))
    nodes = [PeerNode(shell, name, address, flags) for name, address in NAME_SERVERS.items()]
    write_on_both(shell, "gtm.yaml", text or manifest())
    async with AsyncExitStack() as stack:
        for node in nodes:
            stack.push_async_callback(node.stop)
            await node.start()
        yield nodes


@asynccontextmanager
async def own_service_on_two_nodes(shell, text=None):
    """Run the sites, both nodes and the system's resolver. Yields the sites and the nodes."""
    async with Sites(shell).running() as sites, peer_nodes(shell, text) as (ns1, ns2), resolver(shell):
        yield sites, ns1, ns2


@asynccontextmanager
async def own_service(shell, text=None):
    async with own_service_on_two_nodes(shell, text) as (sites, *_):
        yield sites


async def reports_of(shell, plan):
    """Return the reports of a scheduled DrillPlan. Either node may have run it."""
    reports = []
    for node in NAME_SERVERS:
        for row in json.loads(await shell.output("gtm drill history -o json", node))["drills"]:
            if row["plan"] == plan and row["phase"] == "over":
                ran = await shell.run(f"gtm drill report {row['id']} -o json", node)
                reports += [json.loads(ran.out)] if ran.out else []
    return reports


@asynccontextmanager
async def cut_link(shell):
    """Cut the peers' link in the test's own network. DNS and the health checks still work."""
    # The rule for local addresses comes first by default.
    await shell.output(f"ip rule add pref 100 lookup local; ip rule del pref 0; ip rule add {_CUT}")
    try:
        yield
    finally:
        await shell.output(f"ip rule del {_CUT}; ip rule add pref 0 lookup local; ip rule del pref 100")
