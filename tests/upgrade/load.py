# SPDX-License-Identifier: Apache-2.0
"""Steady requests and DNS queries for the upgrade test.

Deadlines are generous, so a busy machine fails nothing, but no error response is ever retried. Like real
clients, a resolver asks the next server after silence, and a browser tries the next address if it cannot
connect.
"""

import asyncio
import contextlib
import itertools
import ssl
from collections import Counter
from collections.abc import AsyncIterator

import aiohttp
import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode

from tests.support.waiting import until
from tests.upgrade.fleet import Fleet
from tests.upgrade.release import DEADLINE_S

HOSTS = ("web", "checkout")
PAUSE_S = 0.1
REQUEST_S = 60


class Load:
    """For each cluster: a caller of each gateway, an external client and a resolver."""

    def __init__(self, fleet: Fleet) -> None:
        self.stage = "start"
        self.succeeded = Counter()
        self.failures: list[str] = []
        self._fleet = fleet
        self._tls = ssl.create_default_context(cafile=fleet.identities / "public-anchors.pem")
        self._public_ports = {each["address"]: each["public"] for each in fleet.gateways.values()}
        self._senders = {name: (self._call, gateway) for name, gateway in fleet.gateways.items()}
        for name, cluster in fleet.clusters.items():
            self._senders[f"client-{name}"] = (self._visit, cluster["client_address"])
            self._senders[f"resolver-{name}"] = (self._resolve, cluster["client_address"])
        self._locks = {name: asyncio.Lock() for name in self._senders}
        self._stopped = asyncio.Event()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Send until the block ends, and then wait for the requests in flight."""
        tasks = [asyncio.create_task(self._send(name)) for name in self._senders]
        try:
            yield
        finally:
            self._stopped.set()
            await asyncio.gather(*tasks)

    def without(self, gateway: str) -> asyncio.Lock:
        """Keep local callers off a gateway, as a Kubernetes Service does for a pod that is not ready."""
        return self._locks[gateway]

    async def check(self) -> None:
        """Wait until every sender has sent a few more times, and assert that nothing has failed."""
        before = self.succeeded.copy()
        await until(
            lambda: (
                bool(self.failures) or all(self.succeeded[name] >= before[name] + 4 for name in self._senders)
            ),
            DEADLINE_S,
        )
        assert self.failures == [], self.failures

    async def _send(self, name: str) -> None:
        send, argument = self._senders[name]
        # Local callers keep their connections. Each external request comes from a new visitor.
        connector = aiohttp.TCPConnector(force_close=name not in self._fleet.gateways)
        timeout = aiohttp.ClientTimeout(total=REQUEST_S)
        async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
            # aiohttp would send a GET again if its connection breaks, which would hide the failure.
            session._retry_connection = False
            for number in itertools.count():
                async with self._locks[name]:
                    try:
                        await send(session, argument, HOSTS[number % 2], number // 2)
                        self.succeeded[name] += 1
                    except (AssertionError, aiohttp.ClientError, OSError) as error:
                        self.failures.append(f"{self.stage}: {name}: {HOSTS[number % 2]}: {error!r}")
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._stopped.wait(), PAUSE_S)
                    return

    async def _call(self, session, gateway: dict, service: str, _turn: int) -> None:
        url = f"http://{gateway['address']}:{gateway['egress']}/"
        await _get(session, url, f"{service}.shop.global")

    async def _visit(self, session, source: str, service: str, turn: int) -> None:
        host = f"{service}.shop.example.com"
        addresses = await self._resolve(session, source, service, turn)
        for address in addresses:
            with contextlib.suppress(aiohttp.ClientConnectorError):
                url = f"https://{address}:{self._public_ports[address]}/"
                return await _get(session, url, host, ssl=self._tls, server_hostname=host)
        raise AssertionError(f"cannot connect to any of {addresses}")

    async def _resolve(self, _session, source: str, service: str, turn: int) -> list[str]:
        query = dns.message.make_query(f"{service}.shop.example.com", "A")
        nodes = self._fleet.dns_nodes
        for attempt in range(REQUEST_S):
            host, port = self._fleet.nodes[nodes[(turn + attempt) % len(nodes)]]["dns"].split(":")
            with contextlib.suppress(dns.exception.Timeout, ConnectionRefusedError):
                response = await dns.asyncquery.udp(query, host, timeout=1, port=int(port), source=source)
                assert response.answer, f"{host}: {dns.rcode.to_text(response.rcode())} without an answer"
                return [record.address for record in response.answer[0]]
        raise AssertionError("no DNS node responds")


async def _get(session: aiohttp.ClientSession, url: str, host: str, **options) -> None:
    async with session.get(url, headers={"Host": host}, **options) as response:
        body = await response.text()
        assert response.status == 200, f"{url}: HTTP {response.status}: {body}"
        assert '"cluster"' in body, f"{url}: no backend sent {body}"
