# SPDX-License-Identifier: Apache-2.0
"""The state that all steps of one running drill share."""

from dataclasses import dataclass, field

import aiohttp

from gtm.drill.probes import SteadyStateProbes
from gtm.drill.records import State
from gtm.drill.report.measurements import GatewayCounts
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import DrainFault, HttpProvider, ProbePart, WithdrawFault


@dataclass(slots=True)
class DrillContext:
    state: State
    spec: DrillPlanSpec
    probes: SteadyStateProbes
    session: aiohttp.ClientSession
    counts_by_gateway: dict[str, GatewayCounts] = field(default_factory=dict)
    first_phase_at: float | None = None
    """The monotonic time at which the first phase began."""
    have_probes_failed: bool = False
    """Whether failed requests have aborted the drill."""


def plan_probes(spec: DrillPlanSpec) -> list[ProbePart]:
    """Return the probes that ask a manager. The clients' own requests decide the `http` probes."""
    probes = spec.steady_state_hypothesis.probes
    return [probe for probe in probes if not isinstance(probe.provider, HttpProvider)]


def has_overrides(spec: DrillPlanSpec) -> bool:
    return any(isinstance(action.provider, DrainFault | WithdrawFault) for action in spec.method)
