# SPDX-License-Identifier: Apache-2.0
"""The safety check that a drill on `gtm up` reaches every name server. A fleet's nodes share one plan."""

from msgspec.structs import replace

from gtm.control.drills.admission import DrillAssessment
from gtm.control.manager import Manager
from gtm.drill.forecast import overrides_of
from gtm.model.document import DrillPlanSpec
from gtm.model.ids import Side


async def with_name_server_check(manager: Manager, assessment: DrillAssessment) -> DrillAssessment:
    spec = DrillPlanSpec.model_validate(assessment.scenario)
    overrides = overrides_of(spec, 1.0, owner="", plan_time=0.0, duration_s=0.0)
    sites = sorted({override.cluster for override in overrides if override.side is not Side.INGRESS})
    if not sites:
        return assessment
    failures = await manager.drill_name_server_failures(assessment.forecast.moved_services, sites)
    return replace(assessment, refusals=(*assessment.refusals, *failures))
