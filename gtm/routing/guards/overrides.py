# SPDX-License-Identifier: Apache-2.0
"""Safety checks for operator overrides, shared by the API, the CLI and drills.

Each rejection includes a forecast. A caller that forces an override must record the reason.
"""

from collections.abc import Mapping, Sequence

from gtm.health.link_checks import failed_links
from gtm.model.document import GlobalService
from gtm.model.geography.areas import abbreviate_areas
from gtm.model.ids import ServiceKey
from gtm.model.impairment import ImpairmentState
from gtm.model.override import Action, Override, is_address_or_host_name
from gtm.model.persistent_map import Map
from gtm.model.plan import Route, RoutingPlan, ServicePlan
from gtm.model.reason import NO_HEALTHY_CLUSTER_REASONS, Reason
from gtm.model.world import World
from gtm.routing.answered_addresses import answered_families
from gtm.routing.compute import PlanCache, replan
from gtm.routing.failing_checks import routes_with_failing_checks
from gtm.routing.guards.wait_period import check_wait
from gtm.routing.inputs.service import involved_clusters, reported_hosts
from gtm.routing.simulation.failed_links import describe_failed_targets, is_cut_off
from gtm.routing.simulation.scenarios import settle_ledgers, with_drains_complete, with_override_changes
from gtm.routing.single_active.commands import move_command

MIN_HEALTHY_PERCENT = 50
"""The percentage of all endpoints that must remain healthy and in rotation."""


def check_switch(
    world: World,
    ended_override_ids: Sequence[str],
    added_overrides: Sequence[Override],
    plan_cache: PlanCache | None = None,
) -> list[str]:
    """Return the failed safety checks for ending these override ids and adding others in one step."""
    overrides = world.overrides
    for name in ended_override_ids:
        overrides = overrides.delete(name) if name in overrides else overrides
    rejections: list[str] = []
    for number, override in enumerate(added_overrides):
        rejections += check_override(world.evolve(overrides=overrides), override, plan_cache)
        overrides = overrides.set(f"switch-{number}", override)
    return rejections + check_wait(world, ended_override_ids, added_overrides)


def check_override(world: World, override: Override, plan_cache: PlanCache | None = None) -> list[str]:
    """Return one message, with a forecast, for each safety check that this override fails.

    The cluster and service must exist. A drain, force-down or weight must not remove a service's last cluster
    or leave fewer than half of its endpoints, taking other active overrides into account. The drain of an
    address must not remove the last address of an IP version either.
    """
    errors = _validation_errors(world, override) or _check_single_active(world, override)
    errors = errors or _check_multivalue(world, override)
    if errors or override.action is Action.FORCE_UP:
        return errors
    world = with_drains_complete(world)
    cache = replan(plan_cache, world).plan_cache
    settled, changed = settle_ledgers(world, cache), with_override_changes(world, (), [override], cache)
    before, after = replan(cache, settled).plan, replan(cache, changed).plan
    resources = world.global_services()
    rejections: list[str] = []
    is_address = is_address_or_host_name(override.cluster)
    for service, plan in after.services.items():
        applies = plan != before.services[service] if is_address else override.cluster in plan.clusters
        if applies and override.service in ("", service) and not _has_lost_all_hosts(world, service, plan):
            last_cluster_rejections = _check_last_cluster(world, override, service, before, after)
            rejections += last_cluster_rejections
            if is_address and not last_cluster_rejections:
                rejections += _check_last_of_family(override, service, before, after)
            rejections += _check_failed_links(world, override, service, before, after)
            rejections += _check_only_impaired_left(override, service, before, after)
            rejections += _check_endpoints_left(override, service, before, after)
            rejections += _check_minimum_clusters(resources, override, service, before, after)
    return rejections + _check_failing_checks(override, settled, before, changed, after)


def _has_lost_all_hosts(world: World, service: str, plan: ServicePlan) -> bool:
    """Return whether a service gets no traffic: it has no callers, and other namespaces own its hosts."""
    if plan.hosts or len(plan.client_routes()) < len(plan.routes):
        return False
    key = ServiceKey.parse(service)
    return bool(world.global_services()[key].spec.hosts or reported_hosts(world.services.get(key, Map())))


def _validation_errors(world: World, override: Override) -> list[str]:
    errors = []
    clusters = world.cluster_names()
    if override.cluster not in clusters and not is_address_or_host_name(override.cluster):
        known = ", ".join(clusters) or "none"
        errors.append(
            f"{override.action} of {override.cluster}: there is no such cluster (there are: {known})"
        )
    services = {str(key) for key in world.global_services()}
    if override.service and override.service not in services:
        errors.append(f"{override.action} of {override.cluster}: there is no service {override.service}")
    if override.action is Action.WEIGHT and (override.weight is None or override.weight < 0):
        errors.append(f"weight of {override.cluster}: needs a weight of 0 or more")
    return errors


def _check_single_active(world: World, override: Override) -> list[str]:
    """Reject an override that is meant to send a single-active service's traffic to a passive cluster."""
    if not override.service or override.action not in (Action.WEIGHT, Action.FORCE_UP):
        return []
    key = ServiceKey.parse(override.service)
    is_active = key in world.active and world.active[key].cluster == override.cluster
    if not world.global_services()[key].spec.routing.single_active or (
        is_active and override.action is Action.FORCE_UP
    ):
        return []
    summary = f"{key}: {override.action} of {override.cluster} has no effect on a single-active service"
    return [f"{summary}; use `{move_command(world, key)}`"]


def _check_multivalue(world: World, override: Override) -> list[str]:
    """Reject a weight for a cluster of a service with `dns.multivalue`. Weight 0 only removes the cluster."""
    if override.action is not Action.WEIGHT or not override.weight:
        return []
    return [
        f"{key}: weight of {override.cluster} contradicts dns.multivalue, which lists every cluster in each "
        "answer; use `gtm drain`, or remove dns.multivalue"
        for key, service in world.global_services().items()
        if service.spec.dns.multivalue
        and override.service in ("", str(key))
        and override.cluster in involved_clusters(world, key, service)
    ]


def _check_last_cluster(
    world: World, override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    broken_routes = [
        route
        for route in after.services[service].routes
        if _has_no_healthy_target(route)
        and not _has_no_healthy_target(_matching_route(before, service, route))
    ]
    if not broken_routes:
        return []
    sources = abbreviate_areas([str(route.source) for route in broken_routes])
    noun = "address" if is_address_or_host_name(override.cluster) else "cluster"
    summary = f"{service}: {override.action} of {override.cluster} removes the last {noun} in rotation"
    if after.services[service].active:
        command = f"`{move_command(world, ServiceKey.parse(service))}`"
        return [f"{summary}, and no passive cluster replaces it; first run {command}"]
    return [f"{summary} for {sources}; forecast: {_describe_forecast(broken_routes[0])}"]


def _check_failed_links(
    world: World, override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    """Reject a drain that leaves a cluster's callers only the clusters that its gateways cannot call."""
    if override.action is not Action.DRAIN or not (links := failed_links(world)):
        return []
    return [
        f"{service}: drain of {override.cluster} needs a failed link: {describe_failed_targets(links, route)}"
        for route in after.services[service].routes
        if is_cut_off(links, route)
        and not is_cut_off(links, _matching_route(before, service, route) or route)
    ]


def _check_failing_checks(
    override: Override, world: World, before: RoutingPlan, changed: World, after: RoutingPlan
) -> list[str]:
    """Reject a move of working traffic to a cluster that is in rotation although its checks fail."""
    known = {
        (each.service, each.source): percent for each, percent in routes_with_failing_checks(world, before)
    }
    descriptions = {
        each.service: each.description
        for each, percent in routes_with_failing_checks(changed, after)
        if percent > known.get((each.service, each.source), 0)
    }
    return [
        f"{service}: after the {override.action} of {override.cluster}, {description}"
        for service, description in descriptions.items()
    ]


def _check_last_of_family(
    override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    old, new = before.services[service], after.services[service]
    sources_by_family: dict[str, list[str]] = {}
    for old_route, new_route in zip(old.client_routes(), new.client_routes(), strict=True):
        for family in answered_families(before, old, old_route) - answered_families(after, new, new_route):
            sources_by_family.setdefault(family, []).append(str(new_route.source))
    return [
        f"{service}: drain of {override.cluster} removes the last {family} address in rotation for "
        f"{abbreviate_areas(sources_by_family[family])}"
        for family in sorted(sources_by_family)
    ]


def _check_only_impaired_left(
    override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    records = before.services[service].impaired or {}
    impaired = {name for name, impairment in records.items() if impairment.state is ImpairmentState.IMPAIRED}
    if not impaired or not (usable_after := _usable_clusters(after, service)) or usable_after - impaired:
        return []
    if not _usable_clusters(before, service) - impaired:
        return []
    evidence = "; ".join(f"{name}: {records[name].evidence}" for name in sorted(usable_after))
    return [f"{service}: {override.action} of {override.cluster} leaves only impaired clusters ({evidence})"]


def _check_endpoints_left(
    override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    clusters = after.services[service].clusters
    if any(clusters[name].has_targets for name in _usable_clusters(after, service) if name in clusters):
        return []  # one target may be a load balancer or a CDN, so their number says nothing about capacity
    healthy_after, total = _endpoints_left(after, service)
    healthy_before, _ = _endpoints_left(before, service)
    needed = -(-total * MIN_HEALTHY_PERCENT // 100)
    if healthy_after >= needed or healthy_after >= healthy_before or healthy_after == 0:
        return []
    route = after.services[service].routes[0]
    summary = (
        f"{service}: {override.action} of {override.cluster} "
        f"leaves {healthy_after} healthy of {total} endpoints"
    )
    return [
        f"{summary}, fewer than the {needed} needed; forecast for {route.source}: {_describe_forecast(route)}"
    ]


def _check_minimum_clusters(
    resources: Mapping[ServiceKey, GlobalService],
    override: Override,
    service: str,
    before: RoutingPlan,
    after: RoutingPlan,
) -> list[str]:
    needed = resources[ServiceKey.parse(service)].spec.routing.minimum_clusters or 1
    usable_before, usable_after = _usable_clusters(before, service), _usable_clusters(after, service)
    if len(usable_after) >= needed or len(usable_after) >= len(usable_before) or not usable_after:
        return []
    summary = (
        f"{service}: {override.action} of {override.cluster} "
        f"leaves {len(usable_after)} of {len(usable_before)} clusters"
    )
    return [
        f"{summary} in rotation ({', '.join(sorted(usable_after))}), fewer than its minimumClusters {needed}"
    ]


def _endpoints_left(plan: RoutingPlan, service: str) -> tuple[int, int]:
    """Return the number of healthy endpoints in usable clusters, and the number of all endpoints."""
    service_plan = plan.services.get(service)
    if service_plan is None:
        return 0, 0
    usable = _usable_clusters(plan, service)
    healthy = sum(cluster.healthy for name, cluster in service_plan.clusters.items() if name in usable)
    return healthy, sum(cluster.total for cluster in service_plan.clusters.values())


def _usable_clusters(plan: RoutingPlan, service: str) -> set[str]:
    """Return the clusters that are a healthy target or an undrained fallback for any source."""
    usable: set[str] = set()
    service_plan = plan.services.get(service)
    if service_plan is None:
        return usable
    for route in service_plan.routes:
        usable |= {
            target.cluster
            for target in route.targets
            if target.because.reason not in NO_HEALTHY_CLUSTER_REASONS
        }
        usable |= {
            fallback.cluster for fallback in route.fallbacks if fallback.because.reason is not Reason.DRAINED
        }
    return usable


def _has_no_healthy_target(route: Route | None) -> bool:
    if route is None:
        return False
    return not route.targets or all(
        target.because.reason in NO_HEALTHY_CLUSTER_REASONS for target in route.targets
    )


def _matching_route(plan: RoutingPlan, service: str, route: Route) -> Route | None:
    service_plan = plan.services.get(service)
    return service_plan.route(route.source) if service_plan is not None else None


def _describe_forecast(route: Route) -> str:
    if not route.targets:
        return str(route.outcome) if route.outcome is not None else "no answer"
    shares = ", ".join(f"{target.cluster} {target.weight} %" for target in route.targets)
    return f"{shares} ({route.targets[0].because})"
