# SPDX-License-Identifier: Apache-2.0
"""Warnings about retry and hedging settings that can add load to an overloaded service. Pure."""

from collections.abc import Iterator
from functools import partial

from gtm.model.document import Document, GlobalService, HTTPRoute, VirtualService
from gtm.model.document.istio.destination_rule import index_rules_by_host
from gtm.model.document.istio.traffic_policy import RetryBudgetPart
from gtm.model.document.resilience import SAFE_METHODS, AdaptiveConcurrency, ServiceRetryBudget
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet

_DEFAULT_BUDGET = ServiceRetryBudget()
_HIGH_MIN_CONCURRENCY = 20
_HIGH_MAX_RETRIES = 100
_NOT_SENT = frozenset({"connect-failure", "refused-stream", "reset-before-request"})
_WITHIN_BUDGET = (
    "which adds load when the service is overloaded, up to a retry budget that then also limits failover"
)
_warning = partial(finding_on, Severity.WARNING)


def load_amplification(resources: DocumentSet) -> Iterator[Finding]:
    """Hedging, retries of requests that reached the application, and large retry budgets can amplify load."""
    retry_findings: list[Finding] = []
    for service in resources.services:
        retry_findings += _check_hedging(service)
    for document in resources.virtual_services:
        retry_findings += _check_virtual_service_retries(document)
    for route in resources.gateway_routes:
        if isinstance(route, HTTPRoute):
            retry_findings += _check_http_route_retries(route)
    yield from retry_findings
    for service in resources.services:
        yield from _check_budget(service, "spec.retryBudget", service.spec.retry_budget)
    yield from _check_load_shedding(resources)
    if not retry_findings:
        return
    for rule in resources.destination_rules:
        for path, policy in rule.traffic_policies:
            yield from _check_budget(rule, f"{path}.retryBudget", policy.retry_budget)
            http = policy.connection_pool.http if policy.connection_pool is not None else None
            if policy.retry_budget is None and http and (http.max_retries or 0) > _HIGH_MAX_RETRIES:
                message = f"can amplify load: {http.max_retries} concurrent retries replace the retry budget"
                yield _warning(rule, f"{path}.connectionPool.http.maxRetries", message, "remove it")


def default_concurrency(resources: DocumentSet) -> Iterator[Finding]:
    """Reports an adaptive concurrency limit whose default minimum can reject a healthy service's requests."""
    default = AdaptiveConcurrency().min_concurrency
    for service in resources.services:
        limit = service.spec.adaptive_concurrency
        if limit is not None and limit.min_concurrency == default:
            when = "after it starts" if limit.baseline_latency else "after it starts and about once an hour"
            message = f"a gateway admits only {default} concurrent requests {when}, even to a healthy service"
            hint = "set it to the number of requests that one gateway normally has in flight"
            yield finding_on(Severity.INFO, service, "spec.adaptiveConcurrency.minConcurrency", message, hint)


def _check_load_shedding(resources: DocumentSet) -> Iterator[Finding]:
    """Warn where an adaptive concurrency limit would spread an overload, or reject calls without one."""
    limited = [service for service in resources.services if service.spec.adaptive_concurrency is not None]
    for service in limited:
        is_default = service.spec.adaptive_concurrency == AdaptiveConcurrency()
        if is_default and any(port.protocol == "GRPC" for port in service.spec.ports):
            message = (
                "each open gRPC stream counts against the limit, so a few idle streams can block all calls"
            )
            hint = "set minConcurrency above the number of streams that one gateway keeps open"
            yield _warning(service, "spec.adaptiveConcurrency", message, hint)
    if not limited:
        return
    for rule, services in index_rules_by_host(resources.destination_rules).subjects_by_item(limited):
        if not services:
            continue
        for path, policy in rule.traffic_policies:
            outlier = policy.outlier_detection
            if (
                outlier is not None
                and outlier.counts_responses
                and not outlier.outlier_detection_http_error_codes
            ):
                message = (
                    f"counts the requests that {services[0].service} sheds as errors, so an overload "
                    "ejects healthy endpoints and spreads to other clusters"
                )
                hint = "set outlierDetectionHttpErrorCodes without 503, or remove the error thresholds"
                yield _warning(rule, f"{path}.outlierDetection", message, hint)


def _check_hedging(service: GlobalService) -> Iterator[Finding]:
    timeouts = service.spec.timeouts
    if timeouts.per_try is not None and service.has_requests:
        message = (
            f"turns on hedging: requests slower than {timeouts.per_try:g} s are sent again, {_WITHIN_BUDGET}"
        )
        hint = "failover does not need it; remove it unless you want hedging"
        yield _warning(service, "spec.timeouts.perTry", message, hint)
    if unsafe_methods := sorted(set(timeouts.hedge_methods or ()) - SAFE_METHODS):
        message = f"a slow {' or '.join(unsafe_methods)} request can run several times, in different clusters"
        yield _warning(service, "spec.timeouts.hedgeMethods", message, "hedge only GET, HEAD and OPTIONS")


def _check_virtual_service_retries(document: VirtualService) -> Iterator[Finding]:
    for index, route in enumerate(document.spec.http):
        if route.retries is None or not route.retries.attempts:
            continue
        conditions = {word.strip() for word in route.retries.retry_on.split(",")} - {""}
        if not conditions or conditions - _NOT_SENT:
            repeated = "requests of any method" if conditions else "failed gRPC calls and timed-out attempts"
            message = f"retries {repeated} after they reached the application, {_WITHIN_BUDGET}"
            hint = "failover does not need it; remove it unless you want these retries"
            yield _warning(document, f"spec.http[{index}].retries", message, hint)


def _check_http_route_retries(document: HTTPRoute) -> Iterator[Finding]:
    for index, rule in enumerate(document.spec.rules):
        if rule.retry and rule.retry.attempts and (rule.retry.codes or rule.timeouts.backend_request):
            repeated = "requests of any method" if rule.retry.codes else "requests"
            message = f"retries {repeated} after they reached the application, {_WITHIN_BUDGET}"
            hint = "failover does not need it; remove it unless you want these retries"
            yield _warning(document, f"spec.rules[{index}].retry", message, hint)


def _check_budget(
    document: Document, field_path: str, budget: ServiceRetryBudget | RetryBudgetPart | None
) -> Iterator[Finding]:
    if budget is None:
        return
    if (budget.percent or 0) > _DEFAULT_BUDGET.percent:
        message = (
            f"lets retries make up {budget.percent:g} % of the requests in flight, which can amplify load"
        )
        yield _warning(document, f"{field_path}.percent", message, f"use {_DEFAULT_BUDGET.percent:g} or less")
    if (budget.min_retry_concurrency or 0) > _HIGH_MIN_CONCURRENCY:
        message = f"always allows {budget.min_retry_concurrency} concurrent retries, which can amplify load"
        yield _warning(
            document, f"{field_path}.minRetryConcurrency", message, f"use {_HIGH_MIN_CONCURRENCY} or less"
        )
