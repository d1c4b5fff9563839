# SPDX-License-Identifier: Apache-2.0
"""Answers the queries that wait on a worker's UDP sockets."""

import contextlib
import time
from collections.abc import Callable

from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache, pack_address
from gtm.dns.protocol.message import MalformedMessageError
from gtm.dns.protocol.proxy_protocol import TrustedProxies, read_proxy_header
from gtm.dns.transport.udp import DatagramSocket

BATCH_SIZE = 128
_MAX_QUERY_BYTES = 4096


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

    def select_drain(self) -> Callable[[DatagramSocket, int], None]:
        """Return the function that answers up to a given number of queries on a socket."""
        return self._drain

    def _drain(self, sock: DatagramSocket, max_queries: int) -> None:
        with contextlib.suppress(OSError):  # no more queries, or an ICMP error for an earlier response
            for _ in range(max_queries):
                query, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                if reply := self._answer(query, peer[0]):
                    try:
                        sock.sendto(reply, peer)
                    except OSError:
                        self._cache.dropped += 1

    def answer_proxied(self, sock: DatagramSocket) -> None:
        """Answer UDP queries that load balancers forward with a PROXY protocol header."""
        with contextlib.suppress(OSError):
            for _ in range(BATCH_SIZE):
                datagram, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                header = None
                if self._trusted_proxies.trusts(peer[0]):
                    with contextlib.suppress(MalformedMessageError):
                        header = read_proxy_header(datagram, peer[0])
                if header is None:
                    self._cache.dropped += 1
                elif reply := self._answer(datagram[header[1] :], header[0]):
                    sock.sendto(reply, peer)

    def _answer(self, query: bytes, client_ip: str) -> bytes:
        if self._rate_limited_responder is None:
            return self._cache.answer_packed(query, pack_address(client_ip))
        return self._rate_limited_responder.answer(query, pack_address(client_ip), time.monotonic())
