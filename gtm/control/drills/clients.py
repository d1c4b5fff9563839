# SPDX-License-Identifier: Apache-2.0
"""Plans a drill's clients from this manager's state."""

import asyncio

from gtm.control.drills.admission import DrillAssessment
from gtm.control.manager import Manager
from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.clients.planning import plan_clients
from gtm.model.document import DrillPlanSpec


async def plan_drill_clients(manager: Manager, assessment: DrillAssessment) -> DrillClientPlan:
    world, plan = manager.world, manager.plan

    def compute() -> DrillClientPlan:
        spec = DrillPlanSpec.model_validate(assessment.scenario)
        return plan_clients(world, plan, spec, assessment.forecast.shares, manager.client_localities())

    return await asyncio.to_thread(compute)
