# SPDX-License-Identifier: Apache-2.0
"""A small stub resolver for the lab's clients. It queries from a given source address and honours TTLs.

It tries the next name server after 250 ms. If none responds, it retries those that timed out for 2 s. It does
not follow referrals, because the lab's servers are authoritative for every name that it queries.
"""

import random
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from gtm.dns.protocol.message import Rcode
from gtm.dns.tools.client import QueryFailed, query

QUERY_TIMEOUT_S = 0.25
RETRY_TIMEOUT_S = 2.0


@dataclass(slots=True)
class StubReply:
    """The result of one query. `tried_servers` lists the nameservers tried, in order."""

    ok: bool = False
    rcode: int = -1
    addresses: list[str] = field(default_factory=list)
    ttl_s: int = 0
    tried_servers: list[str] = field(default_factory=list)
    error: str = ""


class LabClientResolver:
    """One client's resolver, bound to the client's source address."""

    def __init__(self, source_address: str, nameservers: Sequence[str]) -> None:
        self._source_address = source_address
        self._nameservers = [
            (host, int(port)) for host, port in (server.rsplit(":", 1) for server in nameservers)
        ]
        self._cache: dict[str, tuple[float, list[str]]] = {}
        self._random = random.Random(source_address)  # noqa: S311  # spreads load, decides nothing secret

    async def addresses(self, host: str) -> list[str]:
        """Resolve a name, caching it for its TTL. Serve a stale entry if no nameserver responds."""
        expiry, cached = self._cache.get(host, (0.0, []))
        if cached and time.monotonic() < expiry:
            return cached
        reply = await self.query(host, first_server_index=self._random.randrange(len(self._nameservers)))
        if reply.ok:
            self._cache[host] = (time.monotonic() + reply.ttl_s, reply.addresses)
            return reply.addresses
        return cached

    def forget(self, host: str) -> None:
        """Make the next lookup bypass the cache."""
        self._cache.pop(host, None)

    async def query(self, host: str, *, first_server_index: int = 0) -> StubReply:
        """Query for A records, starting with the name server at index `first_server_index`."""
        reply = StubReply()
        order = self._nameservers[first_server_index:] + self._nameservers[:first_server_index]
        attempts = deque((server, QUERY_TIMEOUT_S) for server in order)
        while attempts:
            server, timeout_s = attempts.popleft()
            reply.tried_servers.append(f"{server[0]}:{server[1]}")
            started = time.monotonic()
            try:
                response = await query(
                    server,
                    host,
                    timeout_s=timeout_s,
                    recursion_desired=True,
                    source_address=self._source_address,
                )
            except QueryFailed as error:
                reply.error = str(error)
                if timeout_s == QUERY_TIMEOUT_S and time.monotonic() - started >= QUERY_TIMEOUT_S:
                    attempts.append((server, RETRY_TIMEOUT_S))
                continue
            reply.rcode = int(Rcode.__members__.get(response.rcode, response.rcode.removeprefix("RCODE")))
            if reply.rcode not in (0, 3):
                reply.error = f"rcode {reply.rcode}"
                continue
            reply.ok = True
            reply.error = ""
            reply.addresses = [record.data for record in response.answer if record.type == "A"]
            reply.ttl_s = min((record.ttl_s for record in response.answer), default=0)
            break
        return reply
