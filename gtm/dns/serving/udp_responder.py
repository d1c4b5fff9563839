# SPDX-License-Identifier: Apache-2.0
"""Answers the queries that wait on a worker's UDP sockets."""

import contextlib
import time
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from itertools import repeat

from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache, pack_address
from gtm.dns.protocol.message import MalformedMessageError
from gtm.dns.protocol.proxy_protocol import TrustedProxies, read_proxy_header
from gtm.dns.serving.held_queries import HeldQueries, HeldQuery
from gtm.dns.transport.udp_batch import BATCH_SIZE, BatchSocket


class UdpResponder:
    """Reads queries in batches and sends their responses. Applies response rate limiting if it is enabled."""

    def __init__(
        self,
        cache: ResponseCache,
        rate_limited_responder: RateLimitedResponder | None,
        trusted_proxies: TrustedProxies,
    ) -> None:
        self._cache = cache
        self._rate_limited_responder = rate_limited_responder
        self._trusted_proxies = trusted_proxies
        self.held: HeldQueries | None = None
        """Set while the worker waits for its first checked table."""

    def drain(self, sock: BatchSocket, max_queries: int = 2 * BATCH_SIZE) -> None:
        """Answer the waiting queries, up to about `max_queries`."""
        for _ in range(0, max_queries, BATCH_SIZE):
            queries, clients = sock.receive()
            self._reply(sock, queries, clients)
            if len(queries) < BATCH_SIZE:
                return

    def answer_proxied(self, sock: BatchSocket) -> None:
        """Answer UDP queries that load balancers forward with a PROXY protocol header."""
        queries, clients = [], []
        for datagram, peer in zip(*sock.receive(), strict=True):
            proxy, header = str(ip_address(peer)), None
            if self._trusted_proxies.trusts(proxy):
                with contextlib.suppress(MalformedMessageError):
                    header = read_proxy_header(datagram, proxy)
            # The cache drops and counts an empty query.
            queries.append(datagram[header[1] :] if header else b"")
            clients.append(pack_address(header[0]) if header else peer)
        self._reply(sock, queries, clients)

    def answer_unchecked(self, held: HeldQueries) -> None:
        """Answer the held queries that need not wait any longer with the current table."""
        self._answer_held(held, lambda query: not held.must_wait(query, self._cache.table))

    def stop_holding(self, held: HeldQueries) -> None:
        """Answer all held queries from the current table."""
        self.held = None
        self._answer_held(held, lambda _: True)

    def _answer_held(self, held: HeldQueries, should_answer: Callable[[bytes], bool]) -> None:
        for sock, batch in held.take(should_answer):
            queries, clients, paths = zip(*batch, strict=True)
            responses = self._answer(queries, clients)
            self._cache.dropped += sock.reply_later(paths, responses)

    def _reply(self, sock: BatchSocket, queries: Sequence[bytes], clients: Sequence[bytes]) -> None:
        if self.held is None:
            responses = self._answer(queries, clients)
        else:
            responses = [b""] * len(queries)
            for index, (query, client) in enumerate(zip(queries, clients, strict=True)):
                if not self.held.must_wait(query, self._cache.table):
                    (responses[index],) = self._answer([query], [client])
                elif not self.held.add(sock, HeldQuery(query, client, sock.return_path(index))):
                    self._cache.dropped += 1
        self._cache.dropped += sock.reply(responses)

    def _answer(self, queries: Sequence[bytes], clients: Sequence[bytes]) -> list[bytes]:
        if self._rate_limited_responder is None:
            return list(map(self._cache.answer_packed, queries, clients, strict=False))
        return list(map(self._rate_limited_responder.answer, queries, clients, repeat(time.monotonic())))
