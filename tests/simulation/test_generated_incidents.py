# SPDX-License-Identifier: Apache-2.0
"""A fixed sample of generated incidents. `make simulate` runs any number."""

from itertools import product

import pytest

from tests.simulation.baseline import BASELINE, SAMPLE
from tests.simulation.generator import generate, generate_recovery, generate_with_site_orders
from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.score import MEASURES, load_results, score_gtm, total
from tests.simulation.scoreboard import comparison, without_faulty_versions


def test_the_sample_keeps_its_score_and_violates_no_invariant():
    recorded, results = load_results(BASELINE), {}
    for seed in SAMPLE:
        run = simulate(generate(seed))
        assert violations(run) == [], f"seed {seed}: {run.scenario.story()}"
        results[str(seed)] = score_gtm(run)
    for group, measure in product((results, without_faulty_versions(results)), MEASURES):
        limit = 1.01 * total((recorded[seed] for seed in group), measure)
        assert total(group.values(), measure) <= limit, "\n".join(comparison(recorded, results))


@pytest.mark.parametrize("seed", range(4))
def test_a_service_with_site_orders_violates_no_invariant(seed):
    scenario = generate_with_site_orders(seed)
    assert violations(simulate(scenario)) == [], scenario.story()


@pytest.mark.parametrize("seed", [*range(10), 1018, 2109, 2240, 2373])
def test_a_cluster_has_its_whole_share_within_90_seconds_of_a_gray_failure(seed):
    scenario = generate_recovery(seed)
    assert score_gtm(simulate(scenario, gtm_only=True)).return_s <= 90, scenario.story()
