# SPDX-License-Identifier: Apache-2.0
"""The demo's surge step: every cluster is overloaded for a few seconds, and gateways must not add to it."""

import asyncio
import time
from collections.abc import Sequence

import msgspec

from gtm.lab.demo.results import StepResult
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.faults.overload import BackendControl, ExtraLoadGenerator
from gtm.lab.load import LoadConfig, LoggedRequest
from gtm.model.document.drill_plan import BackendFault, LoadFault

PATH = "/orders"
MAX_AMPLIFICATION = 1.05
MIN_QUEUEING_S = 1.5
"""The surge should queue requests for 3 s. If no request takes half of that, nothing was overloaded."""
RECOVERED_S = 1.0
_FINAL_WINDOW_S = 2.0

# Two backends give each cluster a capacity of 20 requests/s. The load is 50 % of that, and 150 % for 6 s.
_CAPACITY = BackendFault.model_validate(
    {"fault": "backend", "path": PATH, "serviceTime": "200ms", "concurrency": 2}
)
_LOADS = [
    LoadFault.model_validate({"fault": "load", "path": PATH, "requestsPerSecond": rate, "duration": duration})
    for rate, duration in ((10, "18s"), (20, "6s"))
]


async def surge(runner: DemoRunner) -> StepResult:
    """Requests queue during the surge, none fails, and latency returns to normal afterwards."""
    step = await runner.begin("The load surges to 150 % of capacity, and the gateways add no retries to it.")
    lab = runner.lab
    control = BackendControl(lab.paths, lab.processes, lab.topology)
    backends = lab.names(role="backend")
    lab_load = msgspec.json.decode(lab.paths.load_config.read_bytes(), type=LoadConfig)

    async def count_received() -> int:
        return sum([(await control.counters(name)).by_path.get(PATH, 0) for name in backends])

    received_before = await count_received()
    for name in backends:
        await control.add(name, _CAPACITY)
    runner.mark_fault(step)
    with lab.paths.request_log.open("a") as request_log:
        loads = [ExtraLoadGenerator(fault, lab_load, request_log) for fault in _LOADS]
        try:
            await asyncio.gather(*(load.wait() for load in loads))
        finally:
            for load in loads:
                load.stop()
            await asyncio.gather(*(load.wait() for load in loads))
    for name in backends:
        await control.remove(name, _CAPACITY)
    await runner.collect_samples(0.5)  # The observer reads the last records.
    requests = runner.observations.between(step.started_at, time.monotonic())
    sent = [request for request in requests if request.hops and request.hops[0].endswith(PATH)]
    result = runner.finish(step)
    evaluate_surge(result, sent, await count_received() - received_before)
    return result


def evaluate_surge(
    step_result: StepResult, sent_requests: Sequence[LoggedRequest], received_count: int
) -> None:
    """Check the requests that callers sent against the number that backends received."""
    step_result.expect(bool(sent_requests), "no request was sent")
    if not sent_requests:
        return
    amplification = received_count / len(sent_requests)
    end = max(request.at for request in sent_requests)
    peak_s = max(request.took_ms for request in sent_requests) / 1000
    last_s = max(request.took_ms for request in sent_requests if request.at >= end - _FINAL_WINDOW_S) / 1000
    step_result.notes.append(
        f"callers sent {len(sent_requests)} requests, backends saw {received_count} ({amplification:.2f}x)"
    )
    step_result.notes.append(
        f"the slowest response took {peak_s:.1f} s in the surge, {last_s:.1f} s at the end"
    )
    step_result.expect(
        amplification <= MAX_AMPLIFICATION, f"gateways multiplied the load by {amplification:.2f}"
    )
    step_result.expect(peak_s >= MIN_QUEUEING_S, "the surge did not overload the backends")
    step_result.expect(last_s <= RECOVERED_S, f"responses still took {last_s:.1f} s after the surge")
