# SPDX-License-Identifier: Apache-2.0
"""Translates rate limits into Envoy's local rate limit filter, which keeps token buckets on each gateway.

The limits are in the virtual hosts, so changing one drains no listener. The buckets belong to the route
configuration, so every update to it refills them.
"""

from collections.abc import Iterator
from itertools import combinations

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2 as parts
from envoy.extensions.common.ratelimit.v3 import ratelimit_pb2
from envoy.extensions.filters.http.local_ratelimit.v3 import local_rate_limit_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.type.v3 import http_status_pb2, percent_pb2, token_bucket_pb2

from gtm.model.rate_limit import ADDRESS, RateLimitListener, RateLimitRule, ServiceRateLimits
from gtm.model.spellings import headers
from gtm.model.traffic import HeaderOrQueryMatch
from gtm.xds.resources.http_filters.feature import ALL_LISTENERS, HostContext, HttpFeature
from gtm.xds.resources.proto import boolean, pack, proto_duration, uint32
from gtm.xds.resources.route import route_actions

LIMIT_FILTER = "envoy.filters.http.local_ratelimit"
MAX_CLIENT_BUCKETS = 10_000
"""The most per-client buckets of a service on one gateway. Envoy evicts the least recently used."""
_STAT_PREFIX = "limits"
_UNLIMITED = 2**32 - 1
_Entry = ratelimit_pb2.RateLimitDescriptor.Entry
_Action = parts.RateLimit.Action


def build_rate_limit_filter() -> hcm_pb2.HttpFilter:
    """Build the listener's filter, which enforces only the limits that virtual hosts configure."""
    config = local_rate_limit_pb2.LocalRateLimit(stat_prefix=_STAT_PREFIX)
    return hcm_pb2.HttpFilter(name=LIMIT_FILTER, typed_config=pack(config))


def apply_rate_limits(
    host: parts.VirtualHost, limits: ServiceRateLimits, listener: RateLimitListener
) -> None:
    applicable = [limit for limit in limits.limits if listener in limit.listeners]
    if not applicable:
        return
    by_bucket = {limit.bucket_group or limit.name: limit for limit in applicable}
    always = percent_pb2.FractionalPercent(numerator=100)
    config = local_rate_limit_pb2.LocalRateLimit(
        stat_prefix=_STAT_PREFIX,
        status=http_status_pb2.HttpStatus(code=http_status_pb2.StatusCode.ValueType(limits.response_status)),
        # Envoy requires a default bucket. No request consumes from this one.
        token_bucket=_bucket(_UNLIMITED, _UNLIMITED, 1.0),
        always_consume_default_token_bucket=boolean(False),
        filter_enabled=base_pb2.RuntimeFractionalPercent(default_value=always),
        filter_enforced=base_pb2.RuntimeFractionalPercent(default_value=always),
        response_headers_to_add=[
            route_actions.header_value_option(name, value.replace("%", "%%"))
            for name, value in limits.response_headers
        ],
        rate_limits=[
            _rate_limit(limit, matches)
            for limit in applicable
            for matches in headers.in_any_reading(limit.matches)
        ],
        descriptors=[descriptor for limit in by_bucket.values() for descriptor in _descriptors(limit)],
        max_dynamic_descriptors=uint32(MAX_CLIENT_BUCKETS),
        # Send gRPC callers RESOURCE_EXHAUSTED, because many retry UNAVAILABLE immediately.
        rate_limited_as_resource_exhausted=True,
    )
    host.typed_per_filter_config[LIMIT_FILTER].CopyFrom(pack(config))


def _bucket(max_tokens: int, tokens_per_fill: int, fill_interval_s: float) -> token_bucket_pb2.TokenBucket:
    return token_bucket_pb2.TokenBucket(
        max_tokens=max_tokens,
        tokens_per_fill=uint32(tokens_per_fill),
        fill_interval=proto_duration(fill_interval_s),
    )


def _rate_limit(limit: RateLimitRule, matches: headers.Conditions) -> parts.RateLimit:
    rate_limit = parts.RateLimit(actions=list(_actions(limit, matches)))
    if limit.cost != 1:
        rate_limit.hits_addend.number.value = limit.cost
    return rate_limit


def _actions(limit: RateLimitRule, matches: headers.Conditions) -> Iterator[parts.RateLimit.Action]:
    """Yield the actions that build a request's descriptor. Requests that fail a condition do not count."""
    # The entry is the same with and without `matches`, so limits in one bucket group share a bucket.
    bucket_name = limit.bucket_group or limit.name
    if matches:
        yield _header_match_action("limit", bucket_name, matches, expect_match=True)
    else:
        yield _Action(generic_key=_Action.GenericKey(descriptor_key="limit", descriptor_value=bucket_name))
    for number, fields in enumerate(limit.exemptions):
        yield _header_match_action(
            f"condition-{number}", "met", headers.in_every_reading(fields), expect_match=False
        )
    for name in limit.bucket_key_headers:
        if name == ADDRESS:
            # An IPv6 client controls a whole /64.
            prefixes = _Action.MaskedRemoteAddress(
                v4_prefix_mask_len=uint32(32), v6_prefix_mask_len=uint32(64)
            )
            yield _Action(masked_remote_address=prefixes)
        else:
            yield _Action(
                request_headers=_Action.RequestHeaders(
                    header_name=name, descriptor_key=name, skip_if_absent=True
                )
            )


def _header_match_action(
    descriptor_key: str,
    descriptor_value: str,
    header_matches: tuple[HeaderOrQueryMatch, ...],
    *,
    expect_match: bool,
) -> parts.RateLimit.Action:
    return _Action(
        header_value_match=_Action.HeaderValueMatch(
            descriptor_key=descriptor_key,
            descriptor_value=descriptor_value,
            expect_match=boolean(expect_match),
            headers=[route_actions.header_matcher(field) for field in header_matches],
        )
    )


def _descriptors(limit: RateLimitRule) -> Iterator[ratelimit_pb2.LocalRateLimitDescriptor]:
    """Yield a descriptor for each combination of headers. An entry with no value gets a bucket per value."""
    fixed = [_Entry(key="limit", value=limit.bucket_group or limit.name)]
    fixed += [_Entry(key=f"condition-{number}", value="met") for number in range(len(limit.exemptions))]
    optional = [name for name in limit.bucket_key_headers if name != ADDRESS]
    for absent in (set(names) for size in range(len(optional) + 1) for names in combinations(optional, size)):
        keys = [name or "masked_remote_address" for name in limit.bucket_key_headers if name not in absent]
        yield ratelimit_pb2.LocalRateLimitDescriptor(
            entries=[*fixed, *(_Entry(key=key) for key in keys)],
            token_bucket=_bucket(limit.burst, limit.requests_per_window, limit.window_s),
        )


def _configure_virtual_host(host: parts.VirtualHost, context: HostContext) -> None:
    limits = context.service.rate_limits
    if limits.limits:
        apply_rate_limits(host, limits, context.listener.value)


FEATURE = HttpFeature(
    listeners=ALL_LISTENERS,
    build_filters=lambda _context: [build_rate_limit_filter()],
    configure_virtual_host=_configure_virtual_host,
)
