# SPDX-License-Identifier: Apache-2.0
"""The responses about one drill. Their types import the resource models, so commands import them lazily."""

from msgspec import Struct

from gtm.drill.clients.plan import DrillClientPlan
from gtm.drill.expected_effect import Forecast
from gtm.drill.records import DrillScope, RoutingAfterDrill, State
from gtm.model.forecast_verdict import ForecastVerdict
from gtm.model.ids import FailedSafetyCheck, Sentence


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
