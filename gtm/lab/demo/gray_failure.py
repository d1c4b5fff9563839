# SPDX-License-Identifier: Apache-2.0
"""The demo's gray failure steps: a cluster passes its health checks, but its requests fail or are slow."""

import statistics
import time
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Literal

import yaml

from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.faults.injector import LabFaults
from gtm.lab.load import LoggedRequest
from gtm.lab.setup.manifests import WEB
from gtm.model.document.drill_plan import BackendFault

Symptom = Literal["errors", "latency"]
SHIFT_WITHIN_S = 45.0
RETURN_WITHIN_S = 90.0
TRICKLE_PERCENT = 5
MAX_SHARE = 0.15
"""The largest measured share that counts as a trickle, unless the planned percentage is known."""
_SAMPLING_ERROR = 0.06
_FIRST_STEP_PERCENT = 20
MAX_FAILED_SHARE = 0.05
_WAIT_S = 240.0
_SAMPLE_S = 30.0
_WARM_UP_S = 6.0
_TTL_S = 3.0
_NORMAL_BEHAVIOR = {"serviceTime": "20ms"}
_FAULTS: dict[Symptom, dict[str, object]] = {
    "errors": {**_NORMAL_BEHAVIOR, "errorRate": "35%", "status": 500},
    "latency": {"serviceTime": "200ms"},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class CallerTrafficSummary:
    """The web requests and DNS queries of one cluster's callers and clients. Shares are fractions."""

    request_count: int
    failed_fraction: float
    median_latency_ms: float
    local_request_fraction: float
    local_dns_answer_fraction: float


@dataclass(frozen=True, slots=True, kw_only=True)
class GrayFailureDemoResult:
    """Seconds until the plan shows each stage, and the traffic at the end of the fault.

    `shifted_after_s` is None if the service only alerts. `failback_after_s` counts from the end of the fault,
    and is None if the return was not measured.
    """

    detected_after_s: float
    shifted_after_s: float | None
    failback_after_s: float | None
    traffic_at_fault_end: CallerTrafficSummary
    max_share: float = MAX_SHARE
    """The planned share plus sampling error. DNS and the gateways both apply it, so the lab needs about 13 %
    to leave the cluster 5 % of its requests."""


def summarize_caller_traffic(
    records: Sequence[LoggedRequest], source_cluster: str, source_gateway_addresses: Collection[str]
) -> CallerTrafficSummary:
    """Summarize the traffic from `source_cluster` and its gateways."""
    cluster_records = [
        record for record in records if record.source == source_cluster and record.target.startswith("web.")
    ]
    requests = [record for record in cluster_records if record.kind != "dns"]

    def share(request_matches: Sequence[bool]) -> float:
        return (
            statistics.fmean(request_matches) if request_matches else 1.0
        )  # No traffic must not pass as a good result.

    return CallerTrafficSummary(
        request_count=len(requests),
        failed_fraction=share([not request.ok for request in requests]),
        median_latency_ms=statistics.median([request.took_ms for request in requests] or [0.0]),
        local_request_fraction=share(
            [record.cluster == source_cluster for record in cluster_records if record.kind == "egress"]
        ),
        local_dns_answer_fraction=share(
            [
                any(address in source_gateway_addresses for address in record.answers)
                for record in cluster_records
                if record.kind == "dns"
            ]
        ),
    )


async def measure_gray_failure(
    runner: DemoRunner,
    cluster: str,
    symptom: Symptom,
    action: Literal["shift", "alert"] = "shift",
    *,
    await_failback: bool = True,
) -> GrayFailureDemoResult:
    """Impair the web service in one cluster, measure its traffic, end the fault and wait for the return."""
    gateways = [gateway.address for gateway in runner.lab.topology.cluster(cluster).gateways]

    async def is_impaired() -> bool:
        return cluster in (await runner.api_get("plan"))["services"][WEB].get("impaired", {})

    async def shares() -> list[int]:
        sources = (f"cluster:{cluster}", f"clients:{cluster}")
        return [(await runner.weights(WEB, source)).get(cluster, 0) for source in sources]

    async def is_trickle() -> bool:
        record = (await runner.api_get("plan"))["services"][WEB].get("impaired", {}).get(cluster, {})
        # At a low request rate, gtm raises the trickle.
        trickle: int = max(TRICKLE_PERCENT, record.get("trickle", 0))
        return max(await shares()) <= trickle

    async def is_back() -> bool:
        return min(await shares()) == 100 and not await is_impaired()

    async with _gray_failure_action(runner, action), _backend_fault(runner, "", _NORMAL_BEHAVIOR):
        await runner.collect_samples(_WARM_UP_S)
        async with _backend_fault(runner, cluster, _FAULTS[symptom]):
            detected_s = await runner.until(f"{cluster} is impaired", is_impaired, timeout_s=_WAIT_S)
            shifted_s = None
            if action == "shift":
                description = f"{cluster} is down to a trickle"
                shifted_s = detected_s + await runner.until(description, is_trickle, timeout_s=_WAIT_S)
            else:
                await runner.collect_samples(max(0.0, SHIFT_WITHIN_S - detected_s))
            start = time.monotonic() + _TTL_S
            planned = await shares()
            await runner.collect_samples(_TTL_S + _SAMPLE_S + 1)  # The last requests need time to complete.
            planned += await shares()
            during = summarize_caller_traffic(
                runner.observations.between(start, start + _SAMPLE_S), cluster, gateways
            )
        returned_s = None
        if await_failback:
            returned_s = await runner.until(
                f"{cluster} has its whole share again", is_back, timeout_s=_WAIT_S
            )
    return GrayFailureDemoResult(
        detected_after_s=detected_s,
        shifted_after_s=shifted_s,
        failback_after_s=returned_s,
        traffic_at_fault_end=during,
        max_share=min(max(planned), _FIRST_STEP_PERCENT) / 100 + _SAMPLING_ERROR,
    )


def evaluate_shift(step_result: StepResult, measurement: GrayFailureDemoResult) -> None:
    """Check that both DNS and the gateways shifted in time, and that few requests failed afterwards."""
    during = measurement.traffic_at_fault_end
    shifted_s = measurement.shifted_after_s or 0.0
    step_result.detect_ms = round(measurement.detected_after_s * 1000, 1)
    step_result.notes += [
        f"down to a trickle after {shifted_s:.1f} s",
        (
            f"then in {during.local_request_fraction:.1%} of gateway requests "
            f"and {during.local_dns_answer_fraction:.1%} of DNS "
            f"answers; {during.failed_fraction:.1%} of {during.request_count} requests failed, "
            f"median {during.median_latency_ms:.0f} ms"
        ),
    ]
    if measurement.failback_after_s is not None:
        step_result.notes.append(
            f"the return took {measurement.failback_after_s:.1f} s from the end of the fault"
        )
    step_result.expect(shifted_s <= SHIFT_WITHIN_S, f"the shift took more than {SHIFT_WITHIN_S:.0f} s")
    limit = measurement.max_share
    step_result.expect(during.local_request_fraction <= limit, "gateways still sent more than a trickle")
    step_result.expect(during.local_dns_answer_fraction <= limit, "DNS still sent more than a trickle")
    step_result.expect(
        during.failed_fraction < MAX_FAILED_SHARE,
        f"{MAX_FAILED_SHARE:.0%} or more of the requests still failed",
    )


async def gray_errors(runner: DemoRunner, *, await_failback: bool = True) -> StepResult:
    """ap fails 35 % of its requests. Only the requests that it serves may fail."""
    step = await runner.begin(
        "ap passes its health checks but fails 35 % of its requests, so gtm shifts its traffic away."
    )
    measured = await measure_gray_failure(runner, "ap", "errors", await_failback=await_failback)
    result = runner.finish(step, may_fail=lambda request: request.cluster == "ap" and request.status == 500)
    result.notes.append("only the errors that ap's backends return may fail a request")
    evaluate_shift(result, measured)
    if measured.failback_after_s is not None:
        result.expect(
            measured.failback_after_s <= RETURN_WITHIN_S, f"the return took more than {RETURN_WITHIN_S:.0f} s"
        )
    return result


async def gray_latency(runner: DemoRunner) -> StepResult:
    """us becomes ten times slower. No request may fail."""
    step = await runner.begin(
        "us passes its health checks but becomes ten times slower, so gtm shifts its traffic away."
    )
    measured = await measure_gray_failure(runner, "us", "latency")
    result = runner.finish(step)
    evaluate_shift(result, measured)
    return result


@asynccontextmanager
async def _gray_failure_action(runner: DemoRunner, action: str) -> AsyncIterator[None]:
    """Set the web service's `grayFailure.action` for the duration of the block."""
    documents = yaml.safe_load_all(runner.lab.paths.documents.read_text())
    web: dict[str, Any] = next(document for document in documents if document["metadata"]["name"] == "web")
    original = yaml.safe_dump(web)
    web["spec"]["routing"]["grayFailure"] = {"action": action}
    async with runner.api() as api:
        await api.post("documents", {"text": yaml.safe_dump(web), "reason": "demo"})
        try:
            yield
        finally:
            await api.post("documents", {"text": original, "reason": "demo"})


@asynccontextmanager
async def _backend_fault(
    runner: DemoRunner, cluster_filter: str, fault_fields: Mapping[str, object]
) -> AsyncIterator[None]:
    """Apply a fault to the web service in one cluster, or in all, for the duration of the block."""
    faults = LabFaults(runner.lab.paths.fault_socket)
    fault = {"fault": "backend", "service": WEB, "cluster": cluster_filter or None, **fault_fields}
    try:
        await faults.inject(BackendFault.model_validate(fault))
        yield
    finally:
        await faults.lift()
