# SPDX-License-Identifier: Apache-2.0
"""The intermediate representation of rate limits, independent of resource kinds and of Envoy.

gtm.policy.translate.rate_limit builds it, and gtm.xds.resources.http_filters.local_ratelimit renders it.

Each listener of each gateway counts by itself, so no shared store can slow requests down or fail open.
"""

from dataclasses import dataclass
from typing import Literal

from gtm.model.ids import HeaderName
from gtm.model.traffic import HeaderOrQueryMatch

RateLimitListener = Literal["egress", "public", "ingress"]
ADDRESS = ""
"""Used in place of a header name to mean the client's address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RateLimitRule:
    """A limit of `requests_per_window` per window, with bursts of up to `burst`."""

    name: str
    requests_per_window: int
    window_s: float
    burst: int
    matches: tuple[HeaderOrQueryMatch, ...] = ()
    """A request counts against the limit if it satisfies all of these, in any server's reading.

    A match on `:path` ignores the query.
    """
    exemptions: tuple[tuple[HeaderOrQueryMatch, ...], ...] = ()
    """A request does not count if it satisfies every match of one entry, in every server's reading."""
    bucket_key_headers: tuple[str, ...] = ()
    """Headers (or ADDRESS) whose values get separate buckets. Requests without the header share one."""
    cost: int = 1
    """The number of requests that one request counts as."""
    bucket_group: str = ""
    """Limits in the same group share their buckets. They differ only in name, matches and cost."""
    listeners: frozenset[RateLimitListener] = frozenset({"egress", "public"})


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceRateLimits:
    """All rate limits of a service, and the response to a request that exceeds any of them."""

    limits: tuple[RateLimitRule, ...] = ()
    response_status: int = 429
    response_headers: tuple[tuple[HeaderName, str], ...] = ()
