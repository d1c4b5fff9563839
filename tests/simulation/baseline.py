# SPDX-License-Identifier: Apache-2.0
"""The recorded losses that the tests compare with. `python -m tests.simulation.baseline` records them."""

import logging
from importlib import import_module
from pathlib import Path

import structlog

from tests.simulation.generator import generate
from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.score import load_results, much_worse, save_results, score_gtm

BASELINE = Path(__file__).with_name("baseline.json")
SAMPLE = range(40)
_REGRESSION_TOPICS = ("dns", "low_rate", "panic", "recovery", "routing", "shift")
_RETURN_MARGIN_S = 30


def regressions(name, run):
    """Return the violated invariants, and each way in which a run is much worse than its record."""
    recorded, result = load_results(BASELINE)[name], score_gtm(run)
    found = [*map(str, violations(run)), *much_worse(recorded, result)]
    if recorded.return_s is not None and (
        result.return_s is None or result.return_s > recorded.return_s + _RETURN_MARGIN_S
    ):
        found.append(f"return {recorded.return_s} -> {result.return_s}")
    return found


def _record():
    scenarios = {str(seed): generate(seed) for seed in SAMPLE}
    for topic in _REGRESSION_TOPICS:
        scenarios |= import_module(f"tests.simulation.test_{topic}_regressions").SCENARIOS
    recorded, results = load_results(BASELINE), {}
    for name, scenario in scenarios.items():
        run = simulate(scenario)
        results[name] = score_gtm(run)
        for problem in regressions(name, run) if name in recorded else violations(run):
            print(f"{name}: {problem}", flush=True)
    save_results(BASELINE, results)


if __name__ == "__main__":
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    _record()
