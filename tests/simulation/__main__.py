# SPDX-License-Identifier: Apache-2.0
"""Runs generated incidents and reports the violated properties. Exits with 1 if there are any."""

import argparse
import gc
import logging
import math
import sys
import time
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import structlog

from tests.simulation.chart import draw_chart, failed_percentages
from tests.simulation.generator import generate, generate_recovery
from tests.simulation.properties import PROPERTIES, violations
from tests.simulation.run import simulate
from tests.simulation.scenario import GRAY_FAILURES, as_python
from tests.simulation.shrinker import shrink
from tests.simulation.trace import Tracer

_SEEDS_SHOWN = 8
_REFERENCE_LOAD, _LAB_RAMP = 20, (0.25, 2)


class Summary:
    def __init__(self):
        self.runs, self.failing_runs = 0, 0
        self.seeds = defaultdict(lambda: defaultdict(list))
        self.failed_percentages = defaultdict(list)
        self.return_times = defaultdict(list)

    def add(self, run):
        scenario, violated = run.scenario, violations(run)
        self.runs += 1
        self.failing_runs += bool(violated)
        for violation in violated:
            cause = _likely_cause(run, violation)
            self.seeds[violation.name][cause].append(scenario.seed)
            print(f"seed {scenario.seed} ({scenario.mode}, {cause}): {violation}", flush=True)
        if len(scenario.incidents) > 1:
            return
        self.failed_percentages[scenario.kind].append(failed_percentages(run))
        if scenario.kind in GRAY_FAILURES and scenario.failback == "auto":
            self._add_return_time(run)

    def _add_return_time(self, run):
        incident, since_s = run.scenario.incidents[0], run.normal_since_s()
        return_s = math.inf if since_s is None else since_s - incident.end_s
        if return_s > 0:
            self.return_times["all"].append(return_s)
            if round(run.usual_load[incident.cluster]) >= _REFERENCE_LOAD and run.scenario.ramp == _LAB_RAMP:
                self.return_times[f"{_REFERENCE_LOAD} requests/s or more, the lab's ramp"].append(return_s)

    def print(self):
        for name, by_kind in sorted(self.seeds.items()):
            print(f"{name}: {sum(map(len, by_kind.values()))} seeds")
            for kind in sorted(by_kind, key=lambda kind: (kind.count("+"), kind)):
                print(f"  {kind} ({len(by_kind[kind])}):", *by_kind[kind][:_SEEDS_SHOWN])
        for label, times in self.return_times.items():
            median, p99 = (sorted(times)[math.ceil(share * len(times)) - 1] for share in (0.5, 0.99))
            print(
                f"return after a gray failure ({label}): median {median} s, p99 {p99} s, {len(times)} shifts"
            )
        print(f"{self.failing_runs} of {self.runs} seeds violated a property")


def _likely_cause(run, violation):
    """Label a violation with the incidents that had begun, and with any cluster that is slower by nature."""
    scenario = run.scenario
    begun = tuple(incident for incident in scenario.incidents if incident.start_s <= violation.at_s)
    is_uneven = scenario.gray_action == "shift" and len({site.latency_ms for site in scenario.sites}) > 1
    return replace(scenario, incidents=begun).kind + (" + a slower cluster" if is_uneven and begun else "")


def run_many(options):
    summary, deadline = Summary(), time.monotonic() + 60 * options.minutes
    for seed in options.seeds:
        if time.monotonic() > deadline:
            break
        try:
            summary.add(simulate(options.generate(seed)))
        except Exception as error:
            error.add_note(f"Replay it with --seed {seed}.")
            raise
    summary.print()
    print(f"{time.process_time() / max(1, summary.runs):.2f} s of CPU per seed")
    if options.chart:
        options.chart.write_text(draw_chart(summary.failed_percentages))
    return summary.failing_runs > 0


def run_one(options):
    scenario = options.generate(options.seed)
    if options.shrink:
        names = [violation.name for violation in violations(simulate(scenario))]
        name = options.property or next(iter(names), None)
        if name in names:
            scenario = shrink(scenario, lambda candidate: any(PROPERTIES[name](simulate(candidate))))
    print(scenario.story())
    run = simulate(scenario, observe=Tracer() if options.trace else None)
    print(
        "failed requests:", ", ".join(f"{name} {count:.0f}" for name, count in run.failed_requests().items())
    )
    violated = violations(run)
    print(*violated or ["No property is violated."], sep="\n")
    if options.shrink and violated:
        print(f"\ndef test_seed_{scenario.seed}():\n    scenario = {as_python(scenario)}")
        print("    assert violations(simulate(scenario)) == []")
    return bool(violated)


def _seed_range(text):
    first, _, end = text.partition(":")
    seeds = range(int(first), int(end) if end else sys.maxsize)
    if not seeds:
        raise argparse.ArgumentTypeError(f"{text} contains no seed")
    return seeds


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--seeds", type=_seed_range, default="0:200", metavar="A:B", help="seeds A to B-1")
    which.add_argument("--seed", type=int, help="run one seed and print its story")
    parser.add_argument(
        "--recoveries",
        dest="generate",
        action="store_const",
        const=generate_recovery,
        default=generate,
        help="generate only single gray failures at 20 requests/s per cluster, to time the return",
    )
    parser.add_argument("--minutes", type=float, default=math.inf, help="start no seed after this time")
    parser.add_argument("--chart", type=Path, metavar="FILE", help="draw failed requests by incident, as SVG")
    parser.add_argument("--shrink", action="store_true", help="simplify the seed and print it as a test")
    parser.add_argument("--property", choices=PROPERTIES, help="the violation that shrinking must keep")
    parser.add_argument("--trace", action="store_true", help="print the seed's timeline")
    options = parser.parse_args()
    if options.seed is None and (options.shrink or options.trace):
        parser.error("--shrink and --trace need --seed")
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    gc.freeze()  # Collections need not visit the imported modules.
    return int(run_many(options) if options.seed is None else run_one(options))


if __name__ == "__main__":
    sys.exit(main())
