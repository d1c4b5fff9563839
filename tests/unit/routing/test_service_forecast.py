# SPDX-License-Identifier: Apache-2.0
"""The dry run of an override for one service omits the existing problems of other services."""

import pytest

from gtm.api.handlers.changes import _check_and_forecast
from gtm.model.override import Action, Override
from tests.support.lockouts import database, with_manifests
from tests.unit.routing import worlds


def drain(service):
    return Override(
        cluster="eu", service=service, action=Action.DRAIN, owner="ann", reason="test", created_at=worlds.NOW
    )


def services_with_outcomes(world, removed_ids, added):
    return {text.partition(" ")[0] for text in _check_and_forecast(world, removed_ids, added)[1].outcomes}


@pytest.mark.parametrize(
    ("scope", "expected"),
    [("shop/web", {"shop/web"}), ("shop/db", {"shop/db"}), ("", {"shop/db", "shop/web"})],
)
def test_existing_outages_appear_only_for_the_services_of_the_override(scope, expected):
    world = with_manifests(worlds.world(healthy={"eu": 0, "us": 0}), database())
    assert services_with_outcomes(world, [], [drain(scope)]) == expected
    drained = world.evolve(overrides=world.overrides.set("a", drain(scope)))
    assert services_with_outcomes(drained, ["a"], []) == expected
