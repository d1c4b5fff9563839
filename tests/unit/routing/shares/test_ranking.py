# SPDX-License-Identifier: Apache-2.0
"""A small fleet is ranked without NumPy, with the same result."""

import pytest

from gtm.model.document.global_service import Routing
from gtm.routing.eligibility import build_candidates
from gtm.routing.inputs.fleet import fleet_inputs_of
from gtm.routing.shares.ranking import costs_of, rank_candidates
from tests.benchmarks.routing_worlds import Size, large_world


@pytest.mark.parametrize("clusters", [1, 3, 6])
@pytest.mark.parametrize("crossing", ["0s", "80ms"])
def test_ranking_with_lists_equals_ranking_with_arrays(clusters, crossing):
    world = large_world(Size(services=1, clusters=clusters, presence=0.8))
    ((key, resource),) = world.global_services().items()
    routing = Routing.model_validate({"policy": {"regionCrossing": crossing}})
    resource = resource.model_copy(update={"spec": resource.spec.model_copy(update={"routing": routing})})
    fleet = fleet_inputs_of(world.evolve(documents=world.documents.set(resource.key, resource)))
    service = fleet.service_inputs(key)
    candidates, rows = build_candidates(service), range(len(fleet.traffic_sources))

    with_lists = rank_candidates(service, candidates, fleet, None, rows)

    assert "matrix" not in vars(fleet.costs), "no array was built"
    assert with_lists == rank_candidates(service, candidates, fleet, costs_of(service, fleet), rows)
