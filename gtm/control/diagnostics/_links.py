# SPDX-License-Identifier: Apache-2.0
"""The findings of `gtm doctor` about the links between clusters. Pure."""

from collections.abc import Iterator

from gtm.incidents.failed_links import failed_link_incidents
from gtm.model.plan import RoutingPlan
from gtm.model.problem import Problem
from gtm.model.world import World


def link_problems(world: World, plan: RoutingPlan) -> Iterator[Problem]:
    """Yield the problem and the fix of each `link-failed` incident."""
    for incident in failed_link_incidents(world, plan):
        yield Problem(incident.summary, incident.next_step)
