# SPDX-License-Identifier: Apache-2.0
"""Route timeouts, retry policies and hedging.

By default a route retries only transport failures. A request that reached no application is retried whatever
its method. A request that may have reached one is retried only if its method is safe. Routes on which a user
turns on more than that get Envoy's HIGH routing priority, whose circuit breaker holds the retry budget
(gtm.xds.resources.cluster.circuit_breakers), so the budget never blocks failover on other routes.

Most routes of a fleet share their policy, so each policy is built once and cached in serialised form.

The random backoff of a retry starts below 25 ms. A hedged request waits a random time of up to a third of
`perTry`, and at most 1 s. It counts four times against the budget, because it can send two more requests
while its first attempt is still running.
"""

from collections.abc import Iterable, Iterator
from functools import cache, lru_cache

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3.route_components_pb2 import RetryPolicy, Route, RouteAction, RouteMatch
from envoy.extensions.retry.host.previous_hosts.v3 import previous_hosts_pb2
from envoy.extensions.retry.priority.previous_priorities.v3 import previous_priorities_config_pb2

from gtm.model.document.resilience import SAFE_METHODS
from gtm.model.traffic import HeaderOrQueryMatch, HttpRoutingRule, Match, Retry
from gtm.xds.ir.port import ServiceTimeouts
from gtm.xds.resources.names import HEDGED_METADATA, RESET_HEADER, UNSERVED_HEADER
from gtm.xds.resources.proto import pack, proto_duration, set_seconds, uint32

IDEMPOTENT = ("DELETE", "GET", "HEAD", "OPTIONS", "PUT", "TRACE")
"""The idempotent methods (RFC 9110, 9.2.2). Only these may be named in `timeouts.hedgeMethods`."""

HEDGED_STATS = "hedged"
"""The `stat_prefix` of routes that hedge. Envoy has no counter of hedges, so they are counted by route."""

_NOT_SENT = ("connect-failure", "refused-stream", "reset-before-request")
_FAILOVER_RETRIES = 3
_HEDGES = 2
_MIN_BACKOFF_S = 0.005
_RETRY_BACKOFF_S = 0.025
"""Envoy's and Istio's default. It also gives an ejection time to reach the workers before the last retry."""
_MAX_HEDGE_JITTER_S = 1.0


def set_route_timeouts(action: RouteAction, timeout_s: float, idle_timeout_s: float) -> None:
    """Set the route's request and idle timeouts."""
    set_seconds(action.timeout, timeout_s)
    set_seconds(action.idle_timeout, idle_timeout_s)


def outbound_retry_routes(
    timeouts: ServiceTimeouts, rule: HttpRoutingRule, match: Match
) -> tuple[tuple[str, bytes], ...]:
    """Return a name and a serialised partial route for each group of methods that the match lets through.

    A partial route holds only the method matcher and the retry settings.
    """
    methods = frozenset(field.value_match.value for field in match.headers if _is_exact_method(field))
    return _cached_retry_routes(
        rule.retry, timeouts.hedge_delay_s(rule.timeout_s), timeouts.hedge_methods, methods
    )


@cache
def ingress_retry_policy(*, has_concurrency_limiter: bool = False) -> bytes:
    """Return the serialised policy of the ingress listener, which retries only requests that were not sent.

    An internal listener in front of the endpoints reports such failures in a header.
    """
    policy = _retry_policy(_NOT_SENT, 2, _MIN_BACKOFF_S)
    if has_concurrency_limiter:
        _retry_on_headers(policy, [UNSERVED_HEADER])
    return bytes(policy.SerializeToString())


@lru_cache(maxsize=1 << 10)
def _cached_retry_routes(
    retry: Retry | None,
    hedge_delay_s: float | None,
    hedged_methods: frozenset[str],
    rule_method_filter: frozenset[str],
) -> tuple[tuple[str, bytes], ...]:
    routes = _routes_by_method(retry, hedge_delay_s, hedged_methods, rule_method_filter)
    return tuple((name, route.SerializeToString()) for name, route in routes)


def _routes_by_method(
    retry: Retry | None,
    hedge_delay_s: float | None,
    hedged_methods: frozenset[str],
    rule_method_filter: frozenset[str],
) -> Iterator[tuple[str, Route]]:
    """`rule_method_filter` holds the methods that the rule is limited to, if any."""
    if retry is not None and not retry.max_retries:
        yield "", Route(match=RouteMatch())
        return
    if retry is not None and (retry.conditions or retry.status_codes):
        yield "", _explicit_retry_route(retry, retry.conditions, retry.status_codes)
        return
    if hedge_delay_s is None or (retry is not None and retry.per_try_timeout_s is not None):
        hedge_delay_s, hedged_methods = None, frozenset()
    safe = SAFE_METHODS - hedged_methods
    if hedge_delay_s is not None and _rule_matches_any_method(hedged_methods, rule_method_filter):
        yield "idempotent", _for_methods(_hedged_route(retry, hedge_delay_s), hedged_methods)
    if _rule_matches_any_method(safe, rule_method_filter):
        yield "idempotent", _for_methods(_default_retry_route(retry, is_safe_to_resend=True), safe)
    if not rule_method_filter & (safe | hedged_methods):
        yield "other", _default_retry_route(retry, is_safe_to_resend=False)


def _rule_matches_any_method(methods: frozenset[str], rule_method_filter: frozenset[str]) -> bool:
    """Return whether a rule matches any of `methods`. A rule that names no method matches all."""
    return bool(methods & rule_method_filter) if rule_method_filter else bool(methods)


def _default_retry_route(retry: Retry | None, *, is_safe_to_resend: bool) -> Route:
    """Build the route for a rule that names no retry conditions.

    `is_safe_to_resend` requests may be sent twice.
    """
    if retry is not None and not retry.only_sets_per_try_timeout:
        # gRPC calls are POSTs, so the further conditions concern only the other methods.
        route = _explicit_retry_route(
            retry, (*_NOT_SENT, *(["reset"] if is_safe_to_resend else retry.extra_conditions)), ()
        )
        if is_safe_to_resend and not retry.per_try_timeout_s:
            route.route.ClearField("priority")  # these are the default conditions, which need no budget
        return route
    per_try_s = retry.per_try_timeout_s if retry is not None else None
    # Envoy treats a per-try timeout as a reset, and a timeout alone does not ask for retries.
    conditions = (*_NOT_SENT, *(["reset"] if is_safe_to_resend and not per_try_s else []))
    policy = _retry_policy(conditions, _FAILOVER_RETRIES, _RETRY_BACKOFF_S, per_try_s)
    return _cross_cluster_retry_route(policy, retry_after_reset=is_safe_to_resend)


def _explicit_retry_route(
    retry: Retry, retry_on: Iterable[str], retriable_status_codes: tuple[int, ...]
) -> Route:
    retry_on = (*retry_on, *(["retriable-status-codes"] if retriable_status_codes else []))
    policy = _retry_policy(
        retry_on, retry.max_retries, retry.backoff_s or _RETRY_BACKOFF_S, retry.per_try_timeout_s
    )
    policy.retriable_status_codes.extend(retriable_status_codes)
    route = _cross_cluster_retry_route(
        policy, retry_after_reset=not {"reset", "5xx", "gateway-error"}.isdisjoint(retry_on)
    )
    if not set(retry_on) <= set(_NOT_SENT):
        route.route.priority = base_pb2.HIGH
    return route


def _hedged_route(retry: Retry | None, hedge_delay_s: float) -> Route:
    """Build a route that sends a request again after `hedge_delay_s` and takes the first response.

    The budget limits concurrent hedges, not their rate. If responses took slightly longer than
    `hedge_delay_s`, each hedge would free its slot at once and every request could be hedged. The jitter
    prevents that.
    """
    route = _default_retry_route(retry, is_safe_to_resend=True)
    policy = route.route.retry_policy
    if retry is None:
        policy.num_retries.value = _HEDGES
    if retry is None or retry.backoff_s is None:
        jitter = proto_duration(max(_MIN_BACKOFF_S, min(hedge_delay_s / 3, _MAX_HEDGE_JITTER_S)))
        policy.retry_back_off.base_interval.CopyFrom(jitter)
        policy.retry_back_off.max_interval.CopyFrom(jitter)
    policy.per_try_timeout.CopyFrom(proto_duration(hedge_delay_s))
    route.route.hedge_policy.hedge_on_per_try_timeout = True
    route.route.priority = base_pb2.HIGH
    route.stat_prefix = HEDGED_STATS
    route.metadata.filter_metadata[HEDGED_METADATA].SetInParent()
    return route


def _cross_cluster_retry_route(envoy_retry_policy: RetryPolicy, *, retry_after_reset: bool) -> Route:
    """Build a route whose retries go to the next priority and follow the other gateways' failure headers."""
    envoy_retry_policy.retry_priority.name = "envoy.retry_priorities.previous_priorities"
    envoy_retry_policy.retry_priority.typed_config.CopyFrom(
        pack(previous_priorities_config_pb2.PreviousPrioritiesConfig(update_frequency=1))
    )
    _retry_on_headers(envoy_retry_policy, [UNSERVED_HEADER, *([RESET_HEADER] if retry_after_reset else [])])
    return Route(route=RouteAction(retry_policy=envoy_retry_policy))


def _retry_on_headers(envoy_retry_policy: RetryPolicy, header_names: Iterable[str]) -> None:
    envoy_retry_policy.retry_on = ",".join(
        dict.fromkeys([*envoy_retry_policy.retry_on.split(","), "retriable-headers"])
    )
    for name in header_names:
        envoy_retry_policy.retriable_headers.add(name=name, present_match=True)


def _for_methods(route: Route, methods: Iterable[str]) -> Route:
    route.match.headers.add(name=":method").string_match.safe_regex.regex = "|".join(sorted(methods))
    return route


def _is_exact_method(header_match: HeaderOrQueryMatch) -> bool:
    return (
        header_match.name == ":method"
        and header_match.value_match.kind == "exact"
        and not header_match.invert
    )


def _retry_policy(
    retry_on: Iterable[str], num_retries: int, backoff_s: float, per_try_timeout_s: float | None = None
) -> RetryPolicy:
    policy = RetryPolicy(
        retry_on=",".join(dict.fromkeys(retry_on)),
        num_retries=uint32(num_retries),
        retry_back_off=RetryPolicy.RetryBackOff(
            base_interval=proto_duration(backoff_s), max_interval=proto_duration(backoff_s * 10)
        ),
        host_selection_retry_max_attempts=5,
    )
    previous_hosts = pack(previous_hosts_pb2.PreviousHostsPredicate())
    policy.retry_host_predicate.add(
        name="envoy.retry_host_predicates.previous_hosts", typed_config=previous_hosts
    )
    if per_try_timeout_s is not None:
        policy.per_try_timeout.CopyFrom(proto_duration(per_try_timeout_s))
    return policy
