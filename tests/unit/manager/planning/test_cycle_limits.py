# SPDX-License-Identifier: Apache-2.0
"""A cycle that asks for no further cycle respects the limits that a cluster's services share."""

import pytest

from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import ClusterLimitsPart
from gtm.model.ids import DocumentKey
from gtm.routing.compute import compute_plan
from tests.unit.routing.simulation.test_impact import fleet

RATES = {"eu": 60, "us": 10, "ap": 10}


def limited(world, rate):
    cluster = world.documents[DocumentKey("Cluster", "", "eu")]
    spec = cluster.spec.model_copy(update={"limits": ClusterLimitsPart(requests_per_second=rate)})
    return world.evolve(documents=world.documents.set(cluster.key, cluster.model_copy(update={"spec": spec})))


@pytest.mark.parametrize(
    "earlier",
    [[], [limited(fleet(RATES, kilobytes_per_request=1), 30)], [limited(fleet(RATES), 90)], [fleet(RATES)]],
    ids=["after a start", "after an edit of the service", "after a lower limit", "after the first limit"],
)
def test_the_last_cycle_for_a_state_gives_the_full_plan(earlier):
    world, cycle = limited(fleet(RATES), 30), Cycle()
    for state in (*earlier, world):
        cycle = next_cycle(cycle, state)
        if cycle.has_removal_only_plans:
            cycle = next_cycle(cycle, state)
    assert cycle.plan == compute_plan(world)[0] != compute_plan(fleet(RATES))[0]
