# SPDX-License-Identifier: Apache-2.0
"""Decides each cluster's overall health, which the dashboard shows as a color and a label. Pure."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from gtm.control.views.traffic import DEGRADED_BELOW, ServiceSummary
from gtm.health.overrides import ActiveOverrides, resolve_overrides
from gtm.incidents import figures
from gtm.incidents.services import is_passive
from gtm.incidents.wording import abbreviate_names
from gtm.model.incident import Incident
from gtm.model.outage import ClusterChecks
from gtm.model.override import Override
from gtm.model.plan import RoutingPlan
from gtm.model.view_rows import ClusterHealth, ClusterRow, HealthLevel
from gtm.model.world import World
from gtm.routing.eligibility import drain_percent

MAX_SERVICES = 3
_SERVICE_PROBLEMS = {
    "impaired": "Requests fail or are slow here, although health checks pass.",
    "failing": "Requests fail here, although health checks pass.",
    "recovering": "Requests succeed here again, and traffic is returning.",
}
_UNKNOWN_TARGETS = "Some of its targets have no current check result. Those targets stay in rotation."
_DEGRADING_KINDS = frozenset(
    {"cluster-out", "cluster-degraded", "address-failing", "address-intermittent", "host-certificate-missing"}
)
"""These incidents ask for a repair of their cluster, which its totals can hide among many services."""


def with_health(
    rows: Iterable[ClusterRow],
    world: World,
    plan: RoutingPlan,
    services: Iterable[ServiceSummary],
    incidents: Iterable[Incident] = (),
) -> list[ClusterRow]:
    """Add `health` to each cluster's row. `services` is sorted with the worst first."""
    problems = [service for service in services if service.health in _SERVICE_PROBLEMS]
    repairs = [incident for incident in incidents if incident.kind in _DEGRADING_KINDS]
    return [
        replace(row, health=_with_repair(_health(row, world, plan, problems), row, repairs)) for row in rows
    ]


def _with_repair(health: ClusterHealth, row: ClusterRow, repairs: Sequence[Incident]) -> ClusterHealth:
    incidents = [each for each in repairs if row.name in each.clusters]
    if not incidents or health.level != "ok":
        return health
    services = sorted({name for incident in incidents for name in incident.services})
    scope = f" for {abbreviate_names(services)}" if services else ""
    return replace(health, level="warning", label="degraded", summary=f"It has an active incident{scope}.")


def _health(
    row: ClusterRow, world: World, plan: RoutingPlan, problems: Sequence[ServiceSummary]
) -> ClusterHealth:
    name = row.name
    pairs = [pair for pair in world.overrides.items() if pair[1].cluster == name]
    overridden = _override_state(resolve_overrides(pairs, "", world.clock), world.clock, plan)
    failing = [service for service in problems if name in service.affected]
    if row.stale:
        health = _own_checks(row.own_checks or None)
        if overridden:
            note = f"The {overridden[0].action} by {overridden[0].owner} stays in effect."
            health = replace(health, summary=f"{health.summary} {note}")
    elif unreachable := _unreachable(row):
        health = unreachable
    elif overridden:
        health = overridden[1]
    else:
        health = _reported_health(row, plan, failing)
    return replace(health, services=tuple(service.service for service in failing[:MAX_SERVICES]))


def _override_state(
    overrides: ActiveOverrides, now: float, plan: RoutingPlan
) -> tuple[Override, ClusterHealth] | None:
    """Return the override that decides the cluster's state, and that state."""
    level: HealthLevel = "neutral"
    progress = ""
    if override := overrides.force_down or overrides.public_down or overrides.east_west_down:
        label = "forced down"
    elif overrides.drains:
        override, remaining = overrides.drains[0], drain_percent(overrides, now)
        label = "draining" if remaining > 0 else "drained"
        progress = f"It still gets {remaining} % of its share. " if remaining > 0 else ""
        if remaining < 100 and (
            traffic := _immovable_traffic(plan, override.cluster, is_ramping=remaining > 0)
        ):
            level, progress = "warning", f"It still gets {traffic}, so it must stay up. "
    elif override := overrides.force_up:
        label = "forced up"
    else:
        return None
    return override, ClusterHealth(
        level=level, label=label, summary=f"{progress}By {override.owner}: {override.reason}"
    )


def _immovable_traffic(plan: RoutingPlan, cluster: str, *, is_ramping: bool) -> str:
    """Describe the traffic that a drain does not move. During its ramp, that shows only as a full share."""
    silent = figures.SilentClusters.of(plan)
    shares = {
        name: figures.planned_shares(service, {}, silent)[cluster]
        for name, service in plan.services.items()
        if cluster in service.clusters
    }
    percents = {name: round(100 * share) for name, share in sorted(shares.items())}
    kept = {name: percent for name, percent in percents.items() if percent >= (100 if is_ramping else 1)}
    if not kept:
        return ""
    bound = "up to " if len(set(kept.values())) > 1 else ""
    return f"{bound}{max(kept.values())} % of the traffic of {abbreviate_names(list(kept))}"


def _own_checks(checks: ClusterChecks | None) -> ClusterHealth:
    """Without etcd, only the manager's own checks are current."""
    if checks is None:
        return ClusterHealth(
            level="neutral", label="unknown", summary="This manager has no check result for the cluster."
        )
    if not checks.failed:
        summary = "It passes this manager's own checks. The health of its endpoints is unknown."
        return ClusterHealth(level="neutral", label="reachable", summary=summary)
    reason = f": {checks.reason}" if checks.reason else ""
    summary = f"It fails {checks.failed} of {checks.passed + checks.failed} checks by this manager{reason}."
    if checks.passed:
        return ClusterHealth(level="warning", label="degraded", summary=summary)
    return ClusterHealth(level="critical", label="unreachable", summary=summary)


def _unreachable(row: ClusterRow) -> ClusterHealth | None:
    if row.liveness == "LOST":
        summary = "The agent is silent and witnesses cannot reach the cluster, so it is out of rotation."
        return ClusterHealth(level="critical", label="LOST", summary=summary)
    if listeners := row.sides_out:
        noun = "listeners" if len(listeners) > 1 else "listener"
        return ClusterHealth(
            level="critical",
            label="unreachable",
            summary=f"No witness can reach its {' and '.join(listeners)} {noun}.",
        )
    return None


def _reported_health(row: ClusterRow, plan: RoutingPlan, failing: Sequence[ServiceSummary]) -> ClusterHealth:
    if row.liveness == "STALE":
        summary = (
            "The agent stopped reporting. Its last report stays in effect, and the cluster still gets "
            "traffic."
        )
        return ClusterHealth(level="warning", label="STALE", summary=summary)
    if row.state != "active":
        return ClusterHealth(level="neutral", label=row.state, summary="The cluster gets no traffic.")
    expected = row.endpoints - row.passive_replicas
    if row.endpoints and expected <= 0:
        return ClusterHealth(
            level="ok", label="passive", summary="Its replicas respond, and another cluster is active."
        )
    if expected and not (row.healthy or row.unknown):
        return ClusterHealth(level="critical", label="all down", summary="No endpoint is healthy.")
    if failing:
        return ClusterHealth(
            level="warning", label=failing[0].health, summary=_SERVICE_PROBLEMS[failing[0].health]
        )
    if row.unknown:
        return ClusterHealth(level="warning", label="unknown", summary=_UNKNOWN_TARGETS)
    if row.healthy < DEGRADED_BELOW * expected:
        return ClusterHealth(
            level="warning", label="degraded", summary="Many of its endpoints are unhealthy."
        )
    if out := [name for name in row.services_out if not is_passive(plan.services[name], row.name)]:
        summary = f"It is out of rotation for {abbreviate_names(out)}."
        return ClusterHealth(level="warning", label="degraded", summary=summary)
    return ClusterHealth(level="ok", label="healthy", summary=f"{row.why[0].upper()}{row.why[1:]}.")
