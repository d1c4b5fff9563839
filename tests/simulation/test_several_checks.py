# SPDX-License-Identifier: Apache-2.0
"""Services with `healthChecks`, through incidents."""

from itertools import groupby

import pytest

from tests.simulation.fleet import Fleet
from tests.simulation.generator import generate_with_several_checks
from tests.simulation.properties import violations
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.truth import conditions_at


@pytest.mark.parametrize("seed", range(3))
def test_generated_incidents_violate_no_invariant(seed):
    scenario = generate_with_several_checks(seed)
    assert violations(simulate(scenario)) == [], scenario.story()


@pytest.mark.parametrize("mode", ["targets", "standalone"])
@pytest.mark.parametrize(
    ("kind", "minimum", "moves"),
    [("broken-check", None, True), ("broken-check", 2, False), ("dead", 1, True)],
)
def test_traffic_moves_only_below_the_minimum(mode, kind, minimum, moves):
    scenario = Scenario(
        sites=(Site("c1", "eu"), Site("c2", "us")),
        incidents=(Incident(kind, 15, 999, "c1"),),
        mode=mode,
        strategy="failover",
        order=("c1", "c2"),
        checks=3,
        minimum_checks=minimum,
    )
    fleet, history = Fleet(scenario), []
    for now_s in range(60):
        fleet.step(conditions_at(scenario, now_s))
        history.append({cluster for answer in fleet.routes.answers.values() for cluster, _ in answer.shares})
    assert [clusters for clusters, _ in groupby(history[10:])] == [{"c1"}, {"c2"}][: 1 + moves]
