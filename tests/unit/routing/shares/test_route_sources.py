# SPDX-License-Identifier: Apache-2.0
"""Sources that share a computation get the routes that each would get alone."""

import pytest
from hypothesis import given

from gtm.routing import service_planner
from gtm.routing.compute import compute_plan
from gtm.routing.shares.strategies import route_source
from tests.property.test_plan import FEW, worlds


@FEW
@given(worlds())
def test_sharing_routes_between_sources_changes_no_plan(world):
    shared = compute_plan(world)[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            service_planner,
            "route_sources",
            lambda inputs_by_row: {row: route_source(inputs) for row, inputs in inputs_by_row.items()},
        )
        assert compute_plan(world)[0] == shared
