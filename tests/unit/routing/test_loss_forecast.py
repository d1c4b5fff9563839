# SPDX-License-Identifier: Apache-2.0
"""The forecast of a loss equals the plan that the managers would reach."""

from gtm.model.document import Routing
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_and_plan, without_clusters
from tests.unit.routing.worlds import world


def test_the_forecast_fails_open_to_all_clusters_that_were_lost_together():
    state, result = settle_and_plan(None, world(Routing(), healthy={"eu": 10, "us": 10}))
    for cluster in ("eu", "us"):
        state, result = without_clusters(state, result, [cluster])
        assert (result.plan, result.writes) == compute_plan(state)
