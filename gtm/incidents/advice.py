# SPDX-License-Identifier: Apache-2.0
"""Suggests how an operator can move a service's traffic away from a cluster, if another can take it."""

from gtm.incidents.wording import abbreviate_names
from gtm.model.ids import ServiceKey
from gtm.model.plan import Fallback, Route, RoutingPlan, Target
from gtm.model.reason import Reason
from gtm.model.world import World


def advise_move(world: World, plan: RoutingPlan, service_name: str, cluster: str) -> str:
    """Return a sentence with a command, or '' if no allowed cluster is healthy and has its whole share."""
    service = plan.services.get(service_name)
    if service is None:
        return ""
    reason_by_peer = {
        entry.cluster: entry.because.reason
        for route in service.routes
        if cluster in route.weights
        for entry in _destinations(route)
        if entry.cluster != cluster and entry.cluster not in (service.impaired or ())
    }
    ledger = world.service_ledgers.get(ServiceKey.parse(service_name))
    changing_paths = (*ledger.out, *ledger.returned, *ledger.held, *ledger.drains) if ledger else ()
    if ready := sorted(reason_by_peer.keys() - {path.partition("/")[0] for path in changing_paths}):
        command = f"gtm drain {cluster} --service {service_name}"
        return f"If {abbreviate_names(ready)} can carry the traffic, run `{command}`."
    if drained := sorted(peer for peer, reason in reason_by_peer.items() if reason is Reason.DRAINED):
        return f"{drained[0]} is drained. If it can serve again, run `gtm undrain {drained[0]}`."
    return ""


def _destinations(route: Route) -> tuple[Target | Fallback, ...]:
    return (*route.targets, *route.fallbacks)
