# SPDX-License-Identifier: Apache-2.0
"""Finds the clusters that an operator has drained, whose gateways must close their connections. Pure.

Health is ignored, because a cluster that is out of rotation for another reason can return at any time.
"""

from gtm.health.overrides import resolve_overrides
from gtm.model.ids import ClusterName
from gtm.model.override import Action
from gtm.model.world import World
from gtm.routing.eligibility import drain_percent


def fully_drained_clusters(world: World, plan_time: float) -> frozenset[ClusterName]:
    """Return the clusters whose drain is complete at `plan_time`. Per-service drains do not count."""
    drains = {override.cluster for override in world.overrides.values() if override.action is Action.DRAIN}
    return frozenset(
        name
        for name in drains
        if not drain_percent(
            resolve_overrides(
                [entry for entry in world.overrides.items() if entry[1].cluster == name], "", plan_time
            ),
            plan_time,
        )
    )
