# SPDX-License-Identifier: Apache-2.0
"""Plans a drill's clients from this manager's state, and gives the limits on what they may contact."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

from gtm.control.drills.admission import DrillAssessment
from gtm.control.manager_protocol import Manager
from gtm.dns.geo.client_map import compile_client_map
from gtm.dns.geo.ranges import ClientLocalities
from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.clients.planning import plan_clients
from gtm.model.document import DrillPlanSpec
from gtm.monitor.checks.settings import CheckSettings


@runtime_checkable
class _Node(Protocol):
    def client_localities(self) -> ClientLocalities: ...

    def allowed_networks(self) -> Sequence[str]: ...

    def secrets_dir(self) -> Path | None: ...


async def plan_drill_clients(manager: Manager, assessment: DrillAssessment) -> DrillClientPlan:
    world, plan = manager.world, manager.plan

    def compute() -> DrillClientPlan:
        if isinstance(manager, _Node):
            localities = manager.client_localities()
        else:
            client_map = world.client_map()
            localities = compile_client_map(client_map.spec if client_map else None)
        spec = DrillPlanSpec.model_validate(assessment.scenario)
        return plan_clients(world, plan, spec, assessment.forecast.shares, localities)

    return await asyncio.to_thread(compute)


def allowed_networks_of(manager: Manager) -> Sequence[str]:
    """Return the health checks' allow list, which also limits the clients of this manager's drills."""
    return manager.allowed_networks() if isinstance(manager, _Node) else CheckSettings().allowed_networks


def secrets_dir_of(manager: Manager) -> Path | None:
    """Return the directory of the health checks' secret files."""
    return manager.secrets_dir() if isinstance(manager, _Node) else None
