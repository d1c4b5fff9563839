# SPDX-License-Identifier: Apache-2.0
"""A steady stream of DNS queries, which records what each client gets, and the sites that they ask about."""

import asyncio
import itertools
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode

from tests.support.checked_servers import Site
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until

PRIMARY, STANDBY = "127.0.31.1", "127.0.32.1"
UNAVAILABLE = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
WWW = "www0.shop.test"
_UDP_AND_TCP = (dns.asyncquery.udp, dns.asyncquery.tcp)
_SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: www%d}
spec:
  hosts: [www%d.shop.test]
  routing: {strategy: failover, order: [primary, standby], ramp: {step: 100%%}}
  targets: [{cluster: primary, address: 127.0.31.1}, {cluster: standby, address: 127.0.32.1}]
  healthCheck: {protocol: HTTP, port: %d, %s}
---
"""


def resources(check_port, names=3, check="interval: 5s, timeout: 5s, fall: 2, rise: 1"):
    return zone() + "".join(_SERVICE % (index, index, check_port, check) for index in range(names))


@asynccontextmanager
async def node_with_sites(root, **options):
    """Yield a node that is not started yet, and its two running sites by address."""
    up, port, sites = Standalone(root), free_port(), {PRIMARY: Site(), STANDBY: Site()}
    up.file.write_text(resources(port, **options))
    async with AsyncExitStack() as stack:
        for address, site in sites.items():
            await stack.enter_async_context(site.running(address, port))
        yield up, sites


class QueryStream:
    """Each query has its own socket and is never repeated. `outcomes` counts answers, RCODEs and errors."""

    def __init__(self, port, names=3, transports=_UDP_AND_TCP, timeout_s=60, host="www{}.shop.test"):
        self._host = host
        self.outcomes = Counter()
        self._port, self._names, self._transports, self._timeout_s = port, names, transports, timeout_s

    @asynccontextmanager
    async def running(self):
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(self._send(group))
            yield self
            await self.some_more()
            sending.cancel()

    async def some_more(self):
        count = self.outcomes.total()
        await until(lambda: self.outcomes.total() > count + 10)

    async def _send(self, group):
        for number, transport in enumerate(itertools.cycle(self._transports)):
            group.create_task(self._ask(transport, self._host.format(number % self._names)))
            await asyncio.sleep(0.01)

    async def _ask(self, transport, name):
        try:
            query = dns.message.make_query(name, "A")
            reply = await transport(query, "127.0.0.1", timeout=self._timeout_s, port=self._port)
        except OSError, EOFError, dns.exception.Timeout:
            self.outcomes["lost"] += 1
        else:
            addresses = " ".join(rdata.to_text() for section in reply.answer for rdata in section)
            self.outcomes[addresses or dns.rcode.to_text(reply.rcode())] += 1
