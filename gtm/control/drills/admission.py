# SPDX-License-Identifier: Apache-2.0
"""Forecasts a drill, runs its safety checks and picks its `random` cluster. It never writes.

The checks are in `gtm.drill.safety_checks`. `gtm.control.drills.agent_orders` knows what agents allow.
"""

import random
from collections.abc import Sequence

import msgspec

from gtm.control.drills.agent_orders import AllowedFaultsByCluster, disallowed_faults
from gtm.control.drills.scope import drill_scope, with_related_failback
from gtm.control.views.fleet import ApiJsonObject
from gtm.control.writes.running_processes import unreadable_fields
from gtm.drill import safety_checks
from gtm.drill.clients.probed_services import describe_unrequested_hosts, probed_services
from gtm.drill.evidence.measurability import check_expectations
from gtm.drill.expected_effect import Forecast
from gtm.drill.forecast import drill_baseline, forecast_from, serving_clusters
from gtm.drill.records import DrillScope
from gtm.drill.scenarios.limits import scenario_limits
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import RANDOM
from gtm.model.errors import ConfigError
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.policy.running_versions import process_versions


class DrillAssessment(msgspec.Struct, frozen=True, kw_only=True):
    """A drill's forecast and its failed safety checks."""

    scenario: ApiJsonObject
    """The DrillPlanSpec as JSON, with a cluster chosen for `random`."""
    clusters: tuple[str, ...]
    """The clusters that the drill would fail."""
    forecast: Forecast
    refusals: tuple[str, ...]
    """The failed safety checks."""
    scope: DrillScope | None = None
    """The services and clusters that the drill involves. None if it involves the whole fleet."""
    not_tested: tuple[str, ...] = ()
    """What the scenario cannot show, whatever its outcome."""


def assess_drill(
    world: World,
    plan: RoutingPlan,
    spec: DrillPlanSpec,
    allowed_faults: AllowedFaultsByCluster,
    *,
    etcd_connected: bool,
    is_lab: bool,
) -> DrillAssessment:
    """Forecast and check a drill. A `random` cluster becomes one that passes the checks, if any does.

    Raises ConfigError if there is no active cluster to pick.
    """
    etcd_errors = [] if etcd_connected else ["etcd is unreachable, so the state may be out of date"]
    fleet_wide_errors = etcd_errors or safety_checks.check_fresh(world, plan, ())
    specs = {str(key): service.spec for key, service in world.global_services().items()}
    baseline = drill_baseline(world)
    assessment = None
    for candidate in _random_cluster_candidates(world, spec):
        forecast = forecast_from(baseline, candidate, is_lab=is_lab)
        disallowed = disallowed_faults(world, candidate, allowed_faults, is_lab=is_lab)
        scope = drill_scope(plan, candidate, forecast)
        scenario = candidate.model_dump(mode="json", by_alias=True, exclude_none=True)
        assessment = DrillAssessment(
            scenario=scenario,
            clusters=candidate.clusters,
            forecast=forecast,
            refusals=(
                *safety_checks.check_fresh(
                    world, plan, safety_checks.clusters_in_scope(world, scope) if scope else None
                ),
                *etcd_errors,
                *safety_checks.check_failback_done(with_related_failback(world, forecast, scope)),
                *disallowed,
                *unreadable_fields(process_versions(world), "DrillPlan", {"spec": scenario}),
                *safety_checks.check_switchover(world, candidate),
                *safety_checks.check_drill(world, candidate, forecast, scope),
                *check_expectations(plan, candidate, forecast, is_lab=is_lab),
            ),
            scope=scope,
            not_tested=(
                *describe_unrequested_hosts(plan, candidate),
                *scenario_limits(candidate, probed_services(plan, candidate), specs),
            ),
        )
        if fleet_wide_errors or not assessment.refusals:
            break  # a failure that applies to every cluster is reported once
    if assessment is None:
        raise ConfigError(["method: random: there is no active cluster to pick"])
    return assessment


def _random_cluster_candidates(world: World, spec: DrillPlanSpec) -> Sequence[DrillPlanSpec]:
    """Return one copy of the scenario for each candidate cluster, in random order."""
    if RANDOM not in spec.clusters:
        return [spec]
    peers = {getattr(action.provider, "peer", None) for action in spec.method}
    names = [name for name in serving_clusters(world) if name not in peers]
    return [_with_cluster(spec, name) for name in random.sample(names, len(names))]


def _with_cluster(spec: DrillPlanSpec, cluster: str) -> DrillPlanSpec:
    """Return the scenario with `cluster` in place of every `random` cluster."""
    method = tuple(
        action.model_copy(update={"provider": action.provider.model_copy(update={"cluster": cluster})})
        if getattr(action.provider, "cluster", None) == RANDOM
        else action
        for action in spec.method
    )
    return spec.model_copy(update={"method": method})
