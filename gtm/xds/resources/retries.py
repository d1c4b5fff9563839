# SPDX-License-Identifier: Apache-2.0
"""How long a route waits, and what it tries again how often. Never says where a request goes.

Most routes of a fleet do alike, so each way is made once and kept serialised.
"""

from collections.abc import Iterator
from functools import cache, lru_cache

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.retry.host.previous_hosts.v3 import previous_hosts_pb2
from envoy.extensions.retry.priority.previous_priorities.v3 import previous_priorities_config_pb2
from envoy.type.matcher.v3 import regex_pb2, string_pb2

from gtm.model.traffic import Field, Match, Retry, Rule
from gtm.xds.resources.names import UNSERVED_HEADER
from gtm.xds.resources.policy import Waits
from gtm.xds.resources.wrap import pack, seconds, set_seconds, uint32

IDEMPOTENT = ("DELETE", "GET", "HEAD", "OPTIONS", "PUT", "TRACE")
"""Methods that may be sent twice (RFC 9110, 9.2.2)."""

_ALWAYS_SAFE = "connect-failure,refused-stream,reset-before-request"
_SAFE = f"{_ALWAYS_SAFE},retriable-headers"
_FULL = f"{_SAFE},reset,retriable-status-codes"
_Try = tuple[str, list[route_components_pb2.HeaderMatcher], route_components_pb2.RetryPolicy | None]
"""Its name, what the method must be, and how often what is tried again."""


def wait(action: route_components_pb2.RouteAction, timeout_s: float, idle_s: float) -> None:
    """Have it wait so long for an answer, and for the next byte."""
    set_seconds(action.timeout, timeout_s)
    set_seconds(action.idle_timeout, idle_s)


def outward(waits: Waits, rule: Rule, match: Match) -> tuple[tuple[str, bytes], ...]:
    """For each kind of method that a match lets through a name, and a serialised route with nothing but what
    the method must be, and retries."""
    methods = frozenset(field.text.value for field in match.headers if _is_exact_method(field))
    return _outward(rule.retry, waits.try_s(rule.timeout_s), methods)


@cache
def inward() -> bytes:
    """The serialised policy of an ingress, which tries again only what no endpoint can have seen."""
    return bytes(_retry(_ALWAYS_SAFE, None, 2, spread=False).SerializeToString())


@lru_cache(maxsize=1 << 10)
def _outward(
    wish: Retry | None, try_s: float | None, methods: frozenset[str]
) -> tuple[tuple[str, bytes], ...]:
    found = []
    for name, asked, retry in _tries(wish, try_s, methods):
        way = route_components_pb2.Route(match=route_components_pb2.RouteMatch(headers=asked))
        if retry is not None:
            way.route.retry_policy.CopyFrom(retry)
            if wish is None or wish.per_try_s is None:
                # Who is slow isn't frozen: a try goes on beside the next, and the first answer counts.
                way.route.hedge_policy.hedge_on_per_try_timeout = retry.HasField("per_try_timeout")
        found.append((name, way.SerializeToString()))
    return tuple(found)


def _tries(wish: Retry | None, try_s: float | None, methods: frozenset[str]) -> Iterator[_Try]:
    if wish is not None and not wish.attempts:
        yield "", [], None
        return
    count = wish.attempts if wish is not None else 3
    own = wish.per_try_s if wish is not None else None
    if wish is not None and (wish.conditions or wish.codes):
        always = {"retriable-headers", *wish.conditions, *(["retriable-status-codes"] if wish.codes else [])}
        policy_of_all = _retry(",".join(sorted(always)), own, count, spread=True, codes=wish.codes)
        yield "", [], _paced(policy_of_all, wish)
        return
    per_try = own if own is not None else try_s
    full, safe = (",".join([each, *(wish.further if wish is not None else ())]) for each in (_FULL, _SAFE))
    if not methods or methods & set(IDEMPOTENT):
        yield "idempotent", [_methods()], _paced(_retry(full, per_try, count, spread=True), wish)
    if not methods & set(IDEMPOTENT):
        # No time-out per try: it couldn't be followed by a retry and would only cut slow answers off.
        yield "other", [], _paced(_retry(safe, own, count, spread=True), wish)


def _is_exact_method(field: Field) -> bool:
    return field.name == ":method" and field.text.kind == "exact" and not field.invert


def _paced(policy: route_components_pb2.RetryPolicy, wish: Retry | None) -> route_components_pb2.RetryPolicy:
    if wish is not None and wish.backoff_s is not None:
        policy.retry_back_off.base_interval.CopyFrom(seconds(wish.backoff_s))
        policy.retry_back_off.max_interval.CopyFrom(seconds(wish.backoff_s * 10))
    return policy


def _methods() -> route_components_pb2.HeaderMatcher:
    return route_components_pb2.HeaderMatcher(
        name=":method",
        string_match=string_pb2.StringMatcher(safe_regex=regex_pb2.RegexMatcher(regex="|".join(IDEMPOTENT))),
    )


def _retry(
    conditions: str,
    per_try_s: float | None,
    count: int,
    *,
    spread: bool,
    codes: tuple[int, ...] = (502, 503, 504),
) -> route_components_pb2.RetryPolicy:
    policy = route_components_pb2.RetryPolicy(
        retry_on=conditions,
        num_retries=uint32(count),
        retry_back_off=route_components_pb2.RetryPolicy.RetryBackOff(
            base_interval=seconds(0.005), max_interval=seconds(0.05)
        ),
        retry_host_predicate=[
            route_components_pb2.RetryPolicy.RetryHostPredicate(
                name="envoy.retry_host_predicates.previous_hosts",
                typed_config=pack(previous_hosts_pb2.PreviousHostsPredicate()),
            )
        ],
        host_selection_retry_max_attempts=5,
    )
    if per_try_s is not None:
        policy.per_try_timeout.CopyFrom(seconds(per_try_s))
    if spread:
        policy.retry_priority.name = "envoy.retry_priorities.previous_priorities"
        policy.retry_priority.typed_config.CopyFrom(
            pack(previous_priorities_config_pb2.PreviousPrioritiesConfig(update_frequency=1))
        )
        policy.retriable_headers.add(name=UNSERVED_HEADER, present_match=True)
    if "retriable-status-codes" in conditions:
        policy.retriable_status_codes.extend(codes)
    return policy
