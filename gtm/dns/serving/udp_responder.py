# SPDX-License-Identifier: Apache-2.0
"""Answers the queries that wait on a worker's UDP sockets."""

import contextlib
import time
from collections.abc import Sequence
from ipaddress import ip_address
from itertools import repeat

from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache, pack_address
from gtm.dns.protocol.message import MalformedMessageError
from gtm.dns.protocol.proxy_protocol import TrustedProxies, read_proxy_header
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

    def drain(self, sock: BatchSocket, max_queries: int = 2 * BATCH_SIZE) -> None:
        """Answer the waiting queries, up to about `max_queries`."""
        for _ in range(0, max_queries, BATCH_SIZE):
            queries, clients = sock.receive()
            responses = self._answer(queries, clients)
            self._cache.dropped += sock.reply(responses)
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
        responses = self._answer(queries, clients)
        self._cache.dropped += sock.reply(responses)

    def _answer(self, queries: Sequence[bytes], clients: Sequence[bytes]) -> list[bytes]:
        if self._rate_limited_responder is None:
            return list(map(self._cache.answer_packed, queries, clients))
        return list(map(self._rate_limited_responder.answer, queries, clients, repeat(time.monotonic())))
