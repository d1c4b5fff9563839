# SPDX-License-Identifier: Apache-2.0
"""Finds the services and clusters that a drill involves, so that trouble elsewhere does not block it."""

from msgspec.structs import replace

from gtm.drill.clients.probed_services import probed_services
from gtm.drill.expected_effect import Forecast
from gtm.drill.forecast import drill_baseline
from gtm.drill.records import DrillScope
from gtm.incidents.wording import services_in
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import (
    ClockFault,
    CutFault,
    DrainFault,
    DrillFault,
    ProcessFault,
    WithdrawFault,
)
from gtm.model.plan import RoutingPlan, SourceKind
from gtm.model.world import World

_MAX_STORED_SERVICES = 20


def drill_scope(plan: RoutingPlan, spec: DrillPlanSpec, forecast: Forecast) -> DrillScope | None:
    """Return the drill's services and clusters, or None if it involves the whole fleet."""
    faults = [action.provider for action in spec.method]
    if any(map(_is_fleet_wide, faults)):
        return None
    changes = forecast.changes.shares
    providers = [*faults, *(probe.provider for probe in spec.steady_state_hypothesis.probes)]
    services = {getattr(provider, "service", "") for provider in providers}
    services |= {*probed_services(plan, spec).values(), *(change.service for change in changes)}
    for fault in faults:
        # A drain affects only the traffic that it moves. Other faults hit all that runs in the cluster.
        if not isinstance(fault, DrainFault | WithdrawFault) and not getattr(fault, "service", ""):
            services.update(services_in(plan, getattr(fault, "cluster", None) or ""))
    clusters = {getattr(fault, key, None) for fault in faults for key in ("cluster", "peer", "source", "to")}
    for change in changes:
        kind, _, caller = change.source.partition(":")
        clusters |= {change.cluster, caller if kind == SourceKind.CLUSTER else None}
    return DrillScope(
        services=tuple(sorted(filter(None, services))), clusters=tuple(sorted(filter(None, clusters)))
    )


def trim_scope_for_storage(scope: DrillScope | None) -> DrillScope | None:
    """Shorten the scope for the state record, which is written every second. The runner gets all of it."""
    return scope and replace(scope, services=scope.services[:_MAX_STORED_SERVICES])


def stored_services(scope: DrillScope | None) -> tuple[str, ...] | None:
    """Return the services of a stored scope, or None if the drill may involve others too."""
    return scope.services if scope and len(scope.services) < _MAX_STORED_SERVICES else None


def merge_scopes(stored: DrillScope | None, current: DrillScope | None) -> DrillScope | None:
    """Return the scope of a later phase, whose forecast lacks the traffic that has already moved."""
    if stored is None or current is None:
        return None
    return replace(
        stored,
        services=tuple(sorted({*stored.services, *current.services})),
        clusters=tuple(sorted({*stored.clusters, *current.clusters})),
    )


def _is_fleet_wide(fault: DrillFault) -> bool:
    if isinstance(fault, CutFault):
        return fault.peer is None
    if isinstance(fault, ProcessFault | ClockFault) and fault.process in ("manager", "dns", "etcd"):
        return True
    return not (getattr(fault, "cluster", None) or getattr(fault, "service", ""))


def with_related_failback(world: World, forecast: Forecast, scope: DrillScope | None) -> Forecast:
    """Count only the traffic that is returning for the drill's services, or to its clusters."""
    if scope is None or not forecast.returning:
        return forecast
    unrelated = {
        key: replace(ledger, returned={}, drains={})
        for key, ledger in world.service_ledgers.items()
        if str(key) not in scope.services
        and (paths := [*ledger.returned, *ledger.drains])
        and not any(path.partition("/")[0] in scope.clusters for path in paths)
    }
    if not unrelated:
        return forecast
    baseline = drill_baseline(world.evolve(service_ledgers=world.service_ledgers.update(unrelated)))
    return replace(forecast, returning=baseline.pending_failback_percent)
