# SPDX-License-Identifier: Apache-2.0
"""Translates a GlobalService's `rateLimits` into local rate limits for one gateway. Pure.

A fleet-wide limit is divided among the gateways. gtm.xds.resources.http_filters.local_ratelimit builds the
Envoy configuration, and gtm.policy.translate.mixer_quota translates the deprecated Mixer quotas.
"""

import math

from gtm.model.document import GlobalService
from gtm.model.document.rate_limits import EachClientPart, LimitedRequestsPart, RateLimitPart
from gtm.model.rate_limit import ADDRESS, RateLimitRule, ServiceRateLimits
from gtm.model.traffic import HeaderOrQueryMatch, TextMatch
from gtm.policy.translate.virtual_service import translate_string_match


def translate_rate_limits(
    document: GlobalService, gateway_count: int, extra_limits: tuple[RateLimitRule, ...] = ()
) -> ServiceRateLimits:
    """Return a service's limits at each of its `gateway_count` gateways, followed by the limits in
    `extra_limits`.
    """
    settings = document.spec.rate_limits
    if settings is None:
        return ServiceRateLimits(limits=extra_limits)
    limits = tuple(_limit(rule, frozenset(settings.sides), max(gateway_count, 1)) for rule in settings.rules)
    return ServiceRateLimits(
        limits=(*limits, *extra_limits),
        response_status=settings.status,
        response_headers=tuple(sorted(settings.headers.items())),
    )


def _limit(rule: RateLimitPart, listeners: frozenset[str], gateway_count: int) -> RateLimitRule:
    divisor = gateway_count if rule.of == "fleet" else 1
    burst = rule.burst or rule.requests
    return RateLimitRule(
        name=rule.name,
        requests_per_window=rule.requests,
        # Lengthen the interval instead of dividing the requests, which could give less than one.
        window_s=rule.per * divisor,
        burst=math.ceil(burst / divisor),
        matches=_field_matches(rule.match),
        bucket_key_headers=_client_keys(rule.each_client),
        listeners=frozenset(
            listener for listener in ("egress", "public", "ingress") if listener in listeners
        ),
    )


def _field_matches(match: LimitedRequestsPart) -> tuple[HeaderOrQueryMatch, ...]:
    fields = [HeaderOrQueryMatch(":path", translate_string_match(match.path))] if match.path else []
    if match.methods:
        fields.append(HeaderOrQueryMatch(":method", TextMatch("regex", "|".join(match.methods))))
    return (
        *fields,
        *(HeaderOrQueryMatch(name, translate_string_match(value)) for name, value in match.headers.items()),
    )


def _client_keys(each_client: EachClientPart | None) -> tuple[str, ...]:
    if each_client is None:
        return ()
    return (each_client.header if each_client.header is not None else ADDRESS,)
