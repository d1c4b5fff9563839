# SPDX-License-Identifier: Apache-2.0
"""Wraps the response cache with response rate limiting (RRL).

Every UDP response counts, unless a valid cookie proves the client's address. The algorithm is in
gtm.dns.responder.response_rate_limit. The wrapper is separate so that servers without limits pay nothing.
"""

from ipaddress import ip_address

from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.responder.response_rate_limit import (
    RateLimitAction,
    RateLimiter,
    ResponseRateLimits,
    classify_response,
    client_prefix,
    slip_response,
)

_MAX_HOSTS = 65536


class RateLimitedResponder:
    """Applies rate limits to the responses of one worker."""

    def __init__(self, cache: ResponseCache, limits: ResponseRateLimits) -> None:
        self._cache = cache
        self._limits = limits
        self._limiter = RateLimiter(limits)
        self._prefixes: dict[str, bytes] = {}

    def answer(self, query: bytes, client_ip: str, now: float) -> bytes | None:
        """Return the response to a UDP query, a truncated one, or None to drop it. `now` is monotonic."""
        cache = self._cache
        entry = cache.cache_of(client_ip).get(query[2:])
        if entry is not None:
            reply = cache.next_response(entry, query[:2])
        else:
            reply = cache.answer(query, client_ip)
            if cache.last_query_had_valid_cookie:
                return reply
        if reply is None:
            return None
        action = self._limiter.charge(self._prefix(client_ip), *classify_response(reply), now)
        if action is RateLimitAction.SEND:
            return reply
        return slip_response(reply, query) if action is RateLimitAction.SLIP else None

    def counts(self) -> tuple[tuple[str, str, int], ...]:
        """Return (kind, verdict, count) for the responses limited so far."""
        return tuple((*key, count) for key, count in self._limiter.counts.items())

    def _prefix(self, client_ip: str) -> bytes:
        prefix = self._prefixes.get(client_ip)
        if prefix is None:
            if len(self._prefixes) >= _MAX_HOSTS:
                self._prefixes.clear()
            address = ip_address(client_ip.partition("%")[0])
            prefix = self._prefixes[client_ip] = client_prefix(address, self._limits)
        return prefix
