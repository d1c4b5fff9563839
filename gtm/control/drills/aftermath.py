# SPDX-License-Identifier: Apache-2.0
"""Says whether routing is back after a drill that did not see it return, such as an aborted or lost one.

Such a drill stores no later measurement, so the verdict comes from the current state and plan.
"""

import asyncio
from collections.abc import Collection

import msgspec

from gtm.control.drills.history import running_drill_id
from gtm.control.drills.scope import stored_services
from gtm.control.manager import Manager
from gtm.control.views.fleet import ApiJsonObject
from gtm.drill.records import DRILL_TTL_S, RoutingAfterDrill, State
from gtm.drill.report.result import Outcome
from gtm.model.ids import ServiceKey
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.model.reason import Reason
from gtm.model.world import World

_UNAFFECTED = frozenset(
    {
        Reason.ACTIVE,
        Reason.AT_CEILING,
        Reason.AT_LIMIT,
        Reason.FALLBACK,
        Reason.FOLLOWS_LEADER,
        Reason.FORBIDDEN,
        Reason.LOCAL,
        Reason.NEAREST,
        Reason.NOT_EXPORTED,
        Reason.ORDERED,
        Reason.OVERLOADED,
        Reason.PASSIVE,
        Reason.ROLLOUT,
        Reason.SPILL,
        Reason.SPRAYED,
        Reason.WEIGHTED,
        Reason.WEIGHT_OVERRIDE,
        Reason.ZERO_WEIGHT,
    }
)
"""The reasons that follow from configuration and demand. Any other reason counts as not back."""


async def read_routing_after(manager: Manager, drill: ApiJsonObject) -> RoutingAfterDrill | None:
    """Return the verdict for the result of `read_drill`, or None if the drill needs none."""
    state = msgspec.convert(drill["state"], State)
    has_measured_return = (drill["report"] or {}).get("times", {}).get("restored") is not None
    if has_measured_return or state.outcome == Outcome.REFUSED:
        return None
    if not state.outcome and state.id == await running_drill_id(manager.store, manager.world.clock):
        return None
    if not manager.connected:
        return RoutingAfterDrill(
            "unknown", "etcd is unreachable, so gtm cannot tell whether routing is back."
        )
    return await asyncio.to_thread(routing_after, state, manager.world, manager.plan)


def routing_after(drill: State, world: World, plan: RoutingPlan) -> RoutingAfterDrill:
    """Return the verdict for a drill that is no longer running."""
    if any(name.startswith(f"{drill.id}-") for name in world.overrides):
        return RoutingAfterDrill(
            "not-back",
            "Routing is not back: the drill's overrides are still in effect. They expire "
            f"{DRILL_TTL_S:g} s after its last heartbeat.",
        )
    faults = _fault_names(drill)
    if drill.recovery or "switchover" in faults:
        return RoutingAfterDrill(
            "unknown",
            "Routing may not be back, because a switchover or recovery does not end with its drill. "
            "Check the active cluster with `gtm status`.",
        )
    # Overrides remove no gateway, so a cluster that lacks a listener lacked it before.
    unaffected = _UNAFFECTED | {Reason.NO_GATEWAY} if faults <= {"drain", "withdraw"} else _UNAFFECTED
    for name in sorted(plan.services.keys() & (stored_services(drill.scope) or plan.services)):
        service = plan.services[name]
        clusters = drill.clusters or tuple(service.clusters)
        if cause := _planned_cause(service, clusters, unaffected) or _ramp_cause(world, name, clusters):
            return RoutingAfterDrill("not-back", f"Routing is not back for {name}: {cause}.")
    if drill.outcome == Outcome.ROLLBACK_FAILED:
        return RoutingAfterDrill(
            "unknown",
            "Routing may not be back everywhere, because the rollback was not confirmed. "
            "Check with `gtm status` and `gtm override list`.",
        )
    subject = ", ".join(drill.clusters) or "any cluster"
    return RoutingAfterDrill(
        "back", f"Routing is back: no drain, failure or ramp keeps traffic away from {subject} now."
    )


def _fault_names(drill: State) -> set[str]:
    """Read the names without validating the scenario, which is stored with its secrets redacted."""
    actions = msgspec.convert(drill.scenario.get("method", []), list[ApiJsonObject])
    return {action["provider"].get("fault", "") for action in actions}


def _planned_cause(service: ServicePlan, clusters: Collection[str], unaffected: Collection[Reason]) -> str:
    for route in service.routes:
        reasons = [
            (entry.cluster, entry.because)
            for entries in (route.targets, route.fallbacks, route.excluded)
            for entry in entries
        ]
        for cluster, because in reasons:
            # Under a change budget, only the clusters that have to give up traffic may show the step.
            if because.reason is Reason.STEPPED or (cluster in clusters and because.reason not in unaffected):
                return str(because)
    return ""


def _ramp_cause(world: World, service: str, clusters: Collection[str]) -> str:
    """At the start of its ramp a cluster may have no share, and the plan then lists a plain fallback."""
    ledger = world.service_ledgers.get(ServiceKey.parse(service))
    ramping = {path.partition("/")[0] for path in (*ledger.returned, *ledger.drains)} if ledger else set()
    return next((f"{name} is ramping up" for name in clusters if name in ramping), "")
