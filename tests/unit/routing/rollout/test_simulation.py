# SPDX-License-Identifier: Apache-2.0
"""Seeded rollouts with the default steps and checks, through the agents' real windows and grading.

Three clusters each serve 20 requests/s. `python -m tests.unit.routing.rollout.test_simulation` prints the
figures for docs/benchmarks.md.
"""

import statistics
from dataclasses import dataclass

import numpy as np
import pytest

from gtm.model.rollout import RolloutPhase
from gtm.model.signals import LATENCY_BOUNDS_MS
from gtm_agent.signals.grading import ChangeUrgency, grade_change
from gtm_agent.signals.window import AttemptSample, SignalWindow
from tests.unit.routing.rollout.fleet import CLUSTERS, SUBSETS, RolloutFleet

RATE, INTERVAL_S, DRIFT_EVERY_S = 20, 5, 30


@dataclass(frozen=True)
class Version:
    error_ratio: float = 0.002
    median_ms: float = 40.0


BAD = {
    "fails 35 %": Version(error_ratio=0.35),
    "fails 10 %": Version(error_ratio=0.1),
    "ten times slower": Version(median_ms=400.0),
}
GOOD = {"0.2 % errors in both": Version(), "5 % errors in both": Version(error_ratio=0.05)}


def serve(random, version, rate):
    requests, sample = random.poisson(rate * INTERVAL_S), AttemptSample()
    buckets = np.searchsorted(LATENCY_BOUNDS_MS, random.lognormal(np.log(version.median_ms), 0.6, requests))
    sample.add("local", int(random.binomial(requests, version.error_ratio)), np.bincount(buckets).tolist())
    return requests, sample


def simulate(seed, old, new):
    """Return the last record, and the new version's requests as a fraction of the planned duration's."""
    random, fleet = np.random.default_rng(seed), RolloutFleet(SUBSETS)
    windows = {(name, subset): SignalWindow() for name in CLUSTERS for subset in ("v1", "v2")}
    stored, served, planned_s = {}, 0, fleet.record.planned_duration_s
    weights = fleet.weights
    for now in range(INTERVAL_S, int(2 * planned_s), INTERVAL_S):
        # Signals and weights each take effect one interval late.
        fleet.signals(**{c: {s: row for (n, s), row in stored.items() if n == c and row} for c in CLUSTERS})
        for (name, subset), window in windows.items():
            is_new = subset == "v2"
            percent = weights[name] if is_new else 100 - weights[name]
            requests, sample = serve(random, new if is_new else old, RATE * percent / 100)
            served += requests if is_new else 0
            window.add(sample, INTERVAL_S)
            needed = ChangeUrgency.NOTABLE if now % DRIFT_EVERY_S else ChangeUrgency.DRIFT
            if grade_change(stored.get((name, subset)), window.signal()) >= needed:
                stored[name, subset] = window.signal()
        if not fleet.record.active:
            break
        weights = fleet.weights
        fleet.world = fleet.world.evolve(clock=fleet.world.clock + INTERVAL_S - 1)
        fleet.run(1)
    return fleet.record, served / (planned_s * RATE * len(CLUSTERS))


@pytest.mark.parametrize("name", BAD)
def test_a_bad_canary_is_rolled_back_before_it_serves_2_percent(name):
    for seed in range(5):
        record, share = simulate(seed, Version(), BAD[name])
        assert (record.phase, share < 0.02) == (RolloutPhase.ROLLED_BACK, True), (seed, share, record.message)


@pytest.mark.parametrize("name", GOOD)
def test_noise_does_not_stop_a_good_version(name):
    for seed in range(2):
        record, _ = simulate(seed, GOOD[name], GOOD[name])
        assert record.phase is RolloutPhase.SUCCEEDED, (seed, record.message)


if __name__ == "__main__":
    cases = [(name, Version(), new) for name, new in BAD.items()]
    for label, before, after in cases + [(name, both, both) for name, both in GOOD.items()]:
        runs = [simulate(seed, before, after) for seed in range(30)]
        phases = [str(record.phase) for record, _ in runs]
        took = [record.finished_at - record.started_at for record, _ in runs if not record.active]
        print(
            label,
            {phase: phases.count(phase) for phase in sorted(set(phases))},
            f"median {statistics.median(took):.0f} s, longest {max(took):.0f} s,",
            f"largest share {max(share for _, share in runs):.2%}",
        )
