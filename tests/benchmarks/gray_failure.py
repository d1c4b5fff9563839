# SPDX-License-Identifier: Apache-2.0
"""A gray failure in a lab: `grayFailure.action: shift` beside `alert`.

    python -m tests.benchmarks.gray_failure [--runs 3] [--symptom errors] [--action shift]

Each run starts a new lab, so that flap damping does not carry over. ap serves 20 requests/s, and fails 35 %
of them or takes 200 ms instead of 20 ms. Traffic is sampled for 30 s, from one DNS TTL after the shift has
ended, or after 45 s if the service only alerts.
"""

import argparse
import asyncio
import statistics
import tempfile
from pathlib import Path

from gtm.lab.demo.gray_failure import GrayFailureDemoResult, measure_gray_failure
from gtm.lab.demo.observer import Observer
from gtm.lab.demo.runner import DemoRunner
from gtm.lab.lab import Lab
from gtm.runtime.telemetry.log import configure_logging

SYMPTOMS, ACTIONS = ("errors", "latency"), ("shift", "alert")
COLUMNS = {
    "impaired after (s)": lambda run: run.detected_after_s,
    "trickle after (s)": lambda run: run.shifted_after_s,
    "gateway share (%)": lambda run: 100 * run.traffic_at_fault_end.local_request_fraction,
    "DNS share (%)": lambda run: 100 * run.traffic_at_fault_end.local_dns_answer_fraction,
    "failed (%)": lambda run: 100 * run.traffic_at_fault_end.failed_fraction,
    "median (ms)": lambda run: run.traffic_at_fault_end.median_latency_ms,
    "back after (s)": lambda run: run.failback_after_s,
}


async def measure(symptom, action) -> GrayFailureDemoResult:
    with tempfile.TemporaryDirectory() as directory:
        async with Lab(Path(directory, "lab"), lambda _text: None) as lab:
            observer = Observer(lab.paths, lab.topology)
            observing = asyncio.create_task(observer.run())
            try:
                return await measure_gray_failure(
                    DemoRunner(lab, observer.observations, print), "ap", symptom, action
                )
            finally:
                observing.cancel()
                await asyncio.gather(observing, return_exceptions=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=3, help="runs per row; the table shows medians")
    parser.add_argument("--symptom", choices=SYMPTOMS, action="append")
    parser.add_argument("--action", choices=ACTIONS, action="append")
    options = parser.parse_args()
    configure_logging("error")
    print(f"| symptom | action | {' | '.join(COLUMNS)} |\n|{'---|' * (len(COLUMNS) + 2)}")
    for symptom in options.symptom or SYMPTOMS:
        for action in options.action or ACTIONS:
            runs = [asyncio.run(measure(symptom, action)) for _ in range(options.runs)]
            columns = [[read(run) for run in runs] for read in COLUMNS.values()]
            cells = ["-" if None in values else f"{statistics.median(values):.1f}" for values in columns]
            print(f"| {symptom} | {action} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
