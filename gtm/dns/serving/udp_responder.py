# SPDX-License-Identifier: Apache-2.0
"""Answers the queries that wait on a worker's UDP sockets."""

import contextlib
import time
from collections.abc import Callable

from gtm.dns.cache.rate_limited import RateLimitedResponder
from gtm.dns.cache.response_cache import ResponseCache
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
        return self._drain if self._rate_limited_responder is None else self._drain_limited

    def _drain(self, sock: DatagramSocket, max_queries: int) -> None:
        """Answer up to `max_queries` queries waiting on a UDP socket. This loop is performance-critical."""
        receive, send, response_cache = sock.recvfrom, sock.sendto, self._cache
        single_cache = response_cache.single_locality_cache()
        find = None if single_cache is None else single_cache.get
        answer, caches = response_cache.answer, response_cache.caches
        try:
            for _ in range(max_queries):
                query, peer = receive(_MAX_QUERY_BYTES)
                if find is not None:
                    entry = find(query[2:])
                else:
                    cache = caches.get(peer[0])
                    entry = (response_cache.cache_of(peer[0]) if cache is None else cache).get(query[2:])
                if entry is None:
                    reply = answer(query, peer[0]) if peer[1] else None
                else:
                    index = entry.next_variant_index()
                    variant = entry.variants[index] or response_cache.render_variant(entry, index)
                    if variant is None:
                        reply = None
                    else:
                        body, counter = variant
                        counter[0] += 1
                        reply = query[:2] + body
                if reply is not None:
                    try:
                        send(reply, peer)
                    except OSError:
                        response_cache.dropped += 1  # no route or a full buffer; the client will retry
        except BlockingIOError:
            return
        except OSError:
            return  # an ICMP error for an earlier response; the socket is still usable

    def _drain_limited(self, sock: DatagramSocket, max_queries: int) -> None:
        """Like `_drain`, but apply response rate limiting."""
        assert self._rate_limited_responder is not None
        now = time.monotonic()
        with contextlib.suppress(OSError):  # no more queries, or an ICMP error for an earlier response
            for _ in range(max_queries):
                query, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                reply = self._rate_limited_responder.answer(query, peer[0], now) if peer[1] else None
                if reply is not None:
                    try:
                        sock.sendto(reply, peer)
                    except OSError:
                        self._cache.dropped += 1

    def answer_proxied(self, sock: DatagramSocket) -> None:
        """Answer UDP queries that load balancers forward with a PROXY protocol header."""
        rate_limited, now = self._rate_limited_responder, time.monotonic()
        with contextlib.suppress(OSError):  # no more queries, or an ICMP error for an earlier response
            for _ in range(BATCH_SIZE):
                datagram, peer = sock.recvfrom(_MAX_QUERY_BYTES)
                reply = None
                if self._trusted_proxies.trusts(peer[0]):
                    with contextlib.suppress(MalformedMessageError):
                        host, header_size = read_proxy_header(datagram, peer[0]) or ("", 0)
                        if header_size and rate_limited is not None:
                            reply = rate_limited.answer(datagram[header_size:], host, now)
                        elif header_size:
                            reply = self._cache.answer(datagram[header_size:], host)
                if reply is None:
                    self._cache.dropped += 1
                else:
                    sock.sendto(reply, peer)
