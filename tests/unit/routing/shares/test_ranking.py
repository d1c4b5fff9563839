# SPDX-License-Identifier: Apache-2.0
"""Ranking needs no NumPy, and agrees with the costs that the optimizer uses."""

import pytest

from gtm.model.document.global_service import Routing
from gtm.routing.eligibility import build_candidates
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.shares.ranking import costs_of, rank_candidates
from tests.benchmarks.routing_worlds import Size, large_world


@pytest.mark.parametrize("clusters", [1, 3, 6, 30])
@pytest.mark.parametrize("crossing", ["0s", "80ms"])
def test_candidates_are_in_the_order_of_the_optimizers_costs(clusters, crossing):
    world = large_world(Size(services=1, clusters=clusters, presence=0.8))
    ((key, resource),) = world.global_services().items()
    routing = Routing.model_validate({"policy": {"regionCrossing": crossing}})
    resource = resource.model_copy(update={"spec": resource.spec.model_copy(update={"routing": routing})})
    fleet = fleet_inputs_of(world.evolve(documents=world.documents.set(resource.key, resource)))
    service = fleet.service_inputs(key)
    candidates, rows = build_candidates(service), range(len(fleet.traffic_sources))

    ranked = rank_candidates(service, candidates, fleet, rows)

    assert "matrix" not in vars(fleet.costs), "no array was built"
    for row, costs in enumerate(costs_of(service, fleet).tolist()):
        nearest_first = [name for _, name in sorted(zip(costs, service.cluster_names, strict=True))]
        assert [candidate.cluster for candidate in ranked[row]] == nearest_first
