# SPDX-License-Identifier: Apache-2.0
"""The responses that contain a forecast or a verdict on routing. Their types import the planner."""

from typing import Annotated

from msgspec import UNSET, Struct, UnsetType

from gtm.control.drills.aftermath import RoutingAfterDrill
from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.forecast import Forecast
from gtm.drill.records import DrillScope, State
from gtm.model.forecast_verdict import ForecastVerdict
from gtm.model.forwarded_changes import PeerOutcome
from gtm.model.ids import (
    FailedSafetyCheck,
    Sentence,
)
from gtm.model.json_fields import absent_means
from gtm.routing.simulation.impact import Outlook


class DrillWhole(Struct):
    """One drill."""

    state: State
    """The drill's current or final state."""
    report: dict[str, object] | None
    """The report, or null until the drill ends. docs/reference/drill-report.schema.json is its schema."""
    routing: RoutingAfterDrill | None
    """Whether routing is back now. Null if the drill is running, was rejected, or has itself measured the
    return."""


class DrillForecast(Struct):
    """The expected effect of a drill, and the safety checks that it fails."""

    scenario: dict[str, object]
    """The parsed scenario, with defaults filled in. A DrillPlan's header values other than Host are redacted,
    unless the caller may run drills."""
    clusters: list[str]
    """Clusters that would fail."""
    forecast: Forecast
    verdict: ForecastVerdict
    refusals: list[FailedSafetyCheck]
    """The failed safety checks. Empty if the drill can start."""
    final: list[FailedSafetyCheck]
    """The failed checks that `force` cannot override."""
    left_out: list[str]
    """The parts of the scenario that are ignored."""
    scope: DrillScope | None = None
    """The services and clusters that the drill involves. Null if it involves the whole fleet."""
    not_tested: list[Sentence] = []
    """What the scenario cannot show, whatever its outcome."""
    clients: DrillClientPlan = DrillClientPlan()
    """The clients that repeat the scenario's `http` probes."""


class Foreseen(Struct):
    """The result of a dry run of an override change."""

    refused: list[FailedSafetyCheck]
    """The failed safety checks. Empty if the change is allowed."""
    forecast: Outlook
    """The effect on traffic once the change is complete."""
    peers: Annotated[tuple[PeerOutcome, ...] | UnsetType, absent_means([])] = UNSET
    """What each peer would do. Only a `gtm up` node with peers has this field."""
