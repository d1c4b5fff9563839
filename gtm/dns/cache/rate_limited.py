# SPDX-License-Identifier: Apache-2.0
"""Wraps the response cache with response rate limiting (RRL).

Every UDP response counts, unless a valid cookie proves the client's address. The algorithm is in
gtm.dns.responder.response_rate_limit. The wrapper is separate so that servers without limits pay nothing.
"""

from functools import lru_cache, partial

from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.responder.response_rate_limit import (
    RateLimitAction,
    RateLimiter,
    ResponseRateLimits,
    classify_response,
    client_prefix,
    slip_response,
)

_SEND, _SLIP = RateLimitAction.SEND, RateLimitAction.SLIP


class RateLimitedResponder:
    """Applies rate limits to the responses of one worker."""

    def __init__(self, cache: ResponseCache, limits: ResponseRateLimits) -> None:
        self._cache = cache
        self._limiter = RateLimiter(limits)
        self._prefix_of = lru_cache(maxsize=16384)(partial(client_prefix, limits=limits))

    def answer(self, query: bytes, packed_client: bytes, now: float) -> bytes:
        """Return the response to a UDP query, a truncated one, or empty bytes. `now` is monotonic."""
        cache = self._cache
        cache.saw_valid_cookie = False
        reply = cache.answer_packed(query, packed_client)
        if not reply or cache.saw_valid_cookie:
            return reply
        kind, response_key = classify_response(reply)
        action = self._limiter.charge(self._prefix_of(packed_client), kind, response_key, now)
        if action is _SEND:
            return reply
        return slip_response(reply, query) if action is _SLIP else b""

    def counts(self) -> tuple[tuple[str, str, int], ...]:
        """Return (kind, verdict, count) for the responses limited so far."""
        return tuple((*key, count) for key, count in self._limiter.counts.items())
