# SPDX-License-Identifier: Apache-2.0
"""Compares the memory that managers, agents and gateways need with the limits that they report. Pure.

A process that reports no limit is not checked.
"""

from collections.abc import Iterator
from math import ceil

from gtm.model import memory_sizing as sizing
from gtm.model.document import GlobalService, Sidecar
from gtm.model.document.service_routing import MAX_FALLBACKS
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import RoutingPlan
from gtm.model.problem import Problem
from gtm.model.world import World
from gtm.policy.index.visibility import cluster_scope, read_egress_hosts, service_declaration


def memory_problems(world: World, plan: RoutingPlan) -> Iterator[Problem]:
    """Yield a problem and its fix for each limit that is too low."""
    heartbeats = world.member_heartbeats()
    limits = {name: each.memory_limit_mib for name, each in heartbeats.items() if each.memory_limit_mib}
    gateway_limits = {
        cluster: min(reported)
        for cluster, statuses in sorted(world.gateways.items())
        if (reported := [each.memory_limit_mib for each in statuses.values() if each.memory_limit_mib])
    }
    if not (limits or gateway_limits):
        return
    received = _services_by_cluster(world)
    managers = [name for name, each in heartbeats.items() if "manager" in (each.roles or ())]
    # A manager must also serve its part of the clusters of one lost manager.
    served = ceil(len(received) / max(len(managers) - 1, 1))
    sizes = sorted(map(len, received.values()), reverse=True)[:served]
    needed = sizing.manager_mib(len(world.global_services()), len(world.cluster_names()), sizes)
    for name, limit in limits.items():
        if name in managers:
            yield from _process_problem(f"manager {name}", needed, limit, "manager.resources")
        elif name in received and not heartbeats[name].roles:
            needed_by_agent = sizing.agent_mib(len(received[name]))
            yield from _process_problem(f"the agent of {name}", needed_by_agent, limit, "agent.resources")
    for cluster, limit in gateway_limits.items():
        if cluster in received:
            yield from _gateway_problem(cluster, received[cluster], plan, limit)


def _services_by_cluster(world: World) -> dict[ClusterName, dict[ServiceKey, GlobalService]]:
    """Return the services that each cluster with an agent receives."""
    proxied = {key: service for key, service in world.global_services().items() if service.spec.ports}
    exported = {key: service for key, service in proxied.items() if service.spec.export_to}
    egress = read_egress_hosts(world.documents_of(Sidecar).values())
    received = {}
    for name, cluster in world.clusters().items():
        if name in world.profiles:
            scope = cluster_scope(cluster, egress)
            hidden = {
                key
                for key, service in (proxied if scope.is_restricted else exported).items()
                if name not in world.services.get(key, ()) and scope.why_hidden(service_declaration(service))
            }
            received[name] = {key: proxied[key] for key in proxied.keys() - hidden} if hidden else proxied
    return received


def _process_problem(subject: str, needed_mib: float, limit: int, value: str) -> Iterator[Problem]:
    if needed_mib > sizing.MAX_PROCESS_SHARE * limit:
        message = (
            f"{subject} needs {100 * sizing.MAX_PROCESS_SHARE:.0f} % or more of its memory limit of "
            f"{limit} MiB: if it runs out of memory, gateways get no updates from it"
        )
        yield Problem(
            message, _fix(needed_mib, f"the Helm value {value}.limits.memory, or systemd's MemoryMax")
        )


def _gateway_problem(
    cluster: ClusterName, services: dict[ServiceKey, GlobalService], plan: RoutingPlan, limit: int
) -> Iterator[Problem]:
    destinations = 0
    for key, service in services.items():
        planned = plan.services.get(str(key))
        for route in planned.routes if planned else ():
            if str(route.source) == f"cluster:{cluster}":
                most = service.spec.routing.max_fallbacks or MAX_FALLBACKS
                destinations += len(route.targets) + min(len(route.fallbacks), most)
    needed_mib = sizing.gateway_mib(len(services), destinations)
    if needed_mib > sizing.MAX_GATEWAY_SHARE * limit:
        message = (
            f"an idle gateway of {cluster} needs half or more of its memory limit of {limit} MiB: "
            "under load, it would reset streams and reject requests"
        )
        yield Problem(
            message, _fix(needed_mib, "the Helm value gateway.resources.limits.memory, or --memory-limit")
        )


def _fix(needed_mib: float, setting: str) -> str:
    """The estimate is not part of the problem, because each new service would then end an acceptance."""
    limit = sizing.recommended_limit_mib(needed_mib)
    return f"it needs about {needed_mib:.0f} MiB; raise the limit to {limit}Mi with {setting}"
