# SPDX-License-Identifier: Apache-2.0
"""Circuit breaker thresholds and retry budgets of a service's Envoy clusters.

Envoy keeps one set of thresholds for each routing priority. Routes with default retry settings use the
DEFAULT priority, which has no retry budget. Routes on which a user turns on retries or hedging use HIGH.
"""

from envoy.config.cluster.v3 import circuit_breaker_pb2, cluster_pb2
from envoy.config.core.v3 import base_pb2

from gtm.model.document.istio.traffic_policy import EndpointPolicyPart
from gtm.model.document.resilience import ServiceRetryBudget
from gtm.xds.resources.proto import uint32

_HEDGE_WEIGHT = 4
"""Envoy counts a hedging request once, and only from the moment of its first hedge. It can send two hedges,
and the endpoint does the whole work of each. Weighting it keeps the extra requests within the budget."""


def default_circuit_breakers() -> circuit_breaker_pb2.CircuitBreakers:
    """Return thresholds that normal load never reaches."""
    # Envoy's defaults (1,024 requests and 3 retries) would block the retries that follow a gateway's death.
    limit, breakers = uint32(100_000), circuit_breaker_pb2.CircuitBreakers()
    breakers.thresholds.add(
        max_connections=limit, max_pending_requests=limit, max_requests=limit, max_retries=limit
    )
    return breakers


def add_retry_budget(
    cluster: cluster_pb2.Cluster,
    budget: ServiceRetryBudget | None,
    traffic_policy: EndpointPolicyPart,
    *,
    uses_hedging: bool,
) -> None:
    """Add the HIGH thresholds: those of DEFAULT, with a retry budget.

    The service's own `budget` comes first. Without one, a DestinationRule's `retryBudget` or `maxRetries`
    replaces the default.
    """
    thresholds = cluster.circuit_breakers.thresholds
    high = thresholds.add()
    high.CopyFrom(thresholds[0])
    high.priority = base_pb2.HIGH
    http = traffic_policy.connection_pool.http if traffic_policy.connection_pool is not None else None
    if budget is not None or traffic_policy.retry_budget is None:
        if budget is None and http is not None and http.max_retries:
            return
        budget = budget or ServiceRetryBudget()
        high.retry_budget.budget_percent.value = budget.percent
        high.retry_budget.min_retry_concurrency.value = budget.min_retry_concurrency
    if uses_hedging:
        high.retry_budget.budget_percent.value /= _HEDGE_WEIGHT
