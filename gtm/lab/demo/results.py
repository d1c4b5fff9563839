# SPDX-License-Identifier: Apache-2.0
"""Computes the results of demo steps and compares measured shares with the plan."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from urllib.parse import urlsplit

import msgspec

from gtm.drill.report.recovery import RecoveryResult
from gtm.lab.load import LoggedRequest
from gtm.model.ids import ErrorText, RequestCount

SHARE_TOLERANCE = 3.0
MIN_GATEWAY_REQUESTS = 1000
SharePercentsByRoute = dict[str, dict[str, float]]


class StepResult(msgspec.Struct, kw_only=True):
    """The result of one step. Times are milliseconds after the fault, or None if nothing should move.

    `stuck` means that a wait timed out or a process died, so later steps cannot run. `first_hop_failed`
    counts requests whose first hop was a killed process.
    """

    name: str
    detect_ms: float | None = None
    """The time until gtm detected the fault."""
    decide_ms: float | None = None
    """The time until a manager had a new plan."""
    dns_ms: float | None = None
    """The time until the first DNS answer without the removed addresses."""
    xds_ms: float | None = None
    """The time until the first gateway request that another cluster served."""
    requests: int = 0
    failed: RequestCount = 0
    """The number of HTTP requests that failed."""
    first_hop_failed: RequestCount = 0
    dns_queries: int = 0
    dns_failed: int = 0
    predicted: SharePercentsByRoute = {}
    """The planned percentages, by `service from source` and cluster."""
    measured: SharePercentsByRoute = {}
    """The measured percentages, by `service from source` and cluster."""
    ok: bool = True
    stuck: bool = False
    faults: list[ErrorText] = []
    """A message for each failed check."""
    notes: list[str] = []
    recovery: RecoveryResult | None = None
    """The report of the step's recovery run."""

    def expect(self, condition: bool, failure_message: str) -> None:
        """Record `failure_message` as a failure unless `condition` is true."""
        if not condition:
            self.ok = False
            self.faults = [*self.faults, failure_message]


class DemoResult(msgspec.Struct, kw_only=True):
    """The result of the demo, as `--json` writes it."""

    ok: bool
    steps: list[StepResult]
    versions: dict[str, str]
    """The version of each program, by its name."""


def count_requests(
    step_result: StepResult, requests: Sequence[LoggedRequest], killed_addresses: Collection[str]
) -> None:
    """Fill in the counters. `killed_addresses` are addresses (host) of processes killed in this step."""
    http_requests = [request for request in requests if request.kind != "dns"]
    dns_queries = [request for request in requests if request.kind == "dns"]
    step_result.requests = len(http_requests)
    step_result.failed = sum(not request.ok for request in http_requests)
    step_result.first_hop_failed = sum(
        1
        for request in http_requests
        if request.hops
        and urlsplit(request.hops[0]).hostname in killed_addresses
        and (len(request.hops) > 1 or not request.ok)
    )
    step_result.dns_queries = len(dns_queries)
    step_result.dns_failed = sum(not _is_resolved(query) for query in dns_queries)


def check_requests(
    step_result: StepResult,
    requests: Sequence[LoggedRequest],
    may_fail: Callable[[LoggedRequest], bool] | None = None,
) -> None:
    """Fail the step if it saw no traffic, a failed DNS query, or a failed request that `may_fail` rejects."""
    calls = [request for request in requests if request.kind != "dns"]
    queries = [request for request in requests if request.kind == "dns"]
    step_result.expect(bool(calls), "no request was recorded")
    step_result.expect(bool(queries), "no DNS query was recorded")
    failed_calls = [call for call in calls if not call.ok and not (may_fail and may_fail(call))]
    step_result.expect(
        not failed_calls, f"{len(failed_calls)} requests failed: {'; '.join(failures_sample(failed_calls))}"
    )
    failed_queries = [query for query in queries if not _is_resolved(query)]
    examples = "; ".join(map(_describe_failure, failed_queries[:3]))
    step_result.expect(not failed_queries, f"{len(failed_queries)} DNS queries failed: {examples}")


def _is_resolved(query: LoggedRequest) -> bool:
    """The lab's hosts always have an address, so an empty answer is a failure too."""
    return query.ok and bool(query.answers)


def _describe_failure(request: LoggedRequest) -> str:
    error = request.error or "no address"
    return f"{request.kind} from {request.source} to {request.target} by {request.hops}: {error}"


def failures_sample(requests: Iterable[LoggedRequest], limit: int = 3) -> list[str]:
    """Describe a few failed requests for troubleshooting."""
    failed = [request for request in requests if request.kind != "dns" and not request.ok]
    return [_describe_failure(request) for request in failed[:limit]]


def measured_shares(requests: Iterable[LoggedRequest]) -> SharePercentsByRoute:
    """By `service from source`: percent of answered gateway requests that each cluster served."""
    counts: dict[str, Counter[str]] = {}
    for request in requests:
        if request.kind == "egress" and request.ok:
            counts.setdefault(_label(request.target, request.source), Counter())[request.cluster] += 1
    return {
        label: {
            cluster: round(100 * count / counter.total(), 1) for cluster, count in sorted(counter.items())
        }
        for label, counter in sorted(counts.items())
    }


def share_error(
    requests: Sequence[LoggedRequest], predicted_shares: SharePercentsByRoute
) -> tuple[int, float]:
    """Return the number of gateway requests and the largest error, in points, of a cluster's total share."""
    counted = [request for request in requests if _is_predicted(request, predicted_shares)]
    if not counted:
        return 0, 100.0
    measured: Counter[str] = Counter(request.cluster for request in counted)
    expected: dict[str, float] = {}
    for request in counted:
        for cluster, percent in predicted_shares[_label(request.target, request.source)].items():
            expected[cluster] = expected.get(cluster, 0.0) + percent
    worst = max(
        abs(100 * measured[cluster] - expected.get(cluster, 0.0)) / len(counted)
        for cluster in {*measured, *expected}
    )
    return len(counted), round(worst, 2)


def share_mismatches(requests: Sequence[LoggedRequest], predicted_shares: SharePercentsByRoute) -> list[str]:
    """Describe each service and source whose shares differ from the prediction.

    Two requests are allowed on top of the tolerance, because samples start and end mid-cycle.
    """
    mismatches = []
    for label, weights in predicted_shares.items():
        served = [
            request.cluster
            for request in requests
            if _is_predicted(request, predicted_shares) and _label(request.target, request.source) == label
        ]
        if not served:
            mismatches.append(f"{label}: no request was counted")
            continue
        allowed = SHARE_TOLERANCE + 200 / len(served)
        shares = {name: 100 * served.count(name) / len(served) for name in {*served, *weights}}
        if any(abs(share - weights.get(name, 0.0)) > allowed for name, share in shares.items()):
            rounded = {name: round(share, 1) for name, share in sorted(shares.items())}
            mismatches.append(f"{label}: {rounded} instead of {weights}, over {len(served)} requests")
    return mismatches


def _is_predicted(request: LoggedRequest, predicted_shares: SharePercentsByRoute) -> bool:
    return (
        request.kind == "egress" and request.ok and _label(request.target, request.source) in predicted_shares
    )


def _label(host_header: str, source_cluster: str) -> str:
    name, namespace, _ = host_header.split(".", 2)
    return f"{namespace}/{name} from {source_cluster}"


def plan_shares(fleet_plan: dict[str, object]) -> SharePercentsByRoute:
    """Return the plan's weights by `service from source`, for cluster sources only."""
    shares: SharePercentsByRoute = {}
    services = fleet_plan["services"]
    assert isinstance(services, dict)
    for service, service_plan in services.items():
        for route in service_plan["routes"]:
            if route["source"]["kind"] == "cluster":
                weights = {target["cluster"]: float(target["weight"]) for target in route.get("targets", ())}
                shares[f"{service} from {route['source']['name']}"] = weights
    return shares
