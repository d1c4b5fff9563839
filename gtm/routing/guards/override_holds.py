# SPDX-License-Identifier: Apache-2.0
"""Finds the clients that an override would leave without a working cluster or address."""

from collections.abc import Iterator

from gtm.model.geography.areas import abbreviate_areas
from gtm.model.hold import Hold, HoldKind
from gtm.model.ids import ServiceKey
from gtm.model.override import Override, is_address_or_host_name
from gtm.model.plan import Route, RoutingPlan
from gtm.model.reason import NO_HEALTHY_CLUSTER_REASONS
from gtm.model.world import World
from gtm.routing.answered_addresses import answered_families
from gtm.routing.failing_checks import moves_to_failing_checks
from gtm.routing.guards.override_effects import OverrideEffect, describe_forecast, matching_route
from gtm.routing.simulation.certificates import ServiceInPlan, move_without_certificate
from gtm.routing.single_active.commands import move_command


def override_holds(effect: OverrideEffect) -> Iterator[Hold]:
    """Yield a hold for each service that would lose its last cluster, or be moved to a failing one."""
    override, before, after = effect.override, effect.before, effect.after
    for service in effect.services:
        messages = _check_last_cluster(effect.old_world, override, service, before, after)
        if is_address_or_host_name(override.cluster) and not messages:
            messages = _check_last_of_family(override, service, before, after)
        for message in messages or _check_certificates(effect, service):
            yield Hold(kind=HoldKind.OUTAGE, subject=service, message=message, needs_admin=True)
    for service, move in moves_to_failing_checks(effect.old_world, before, effect.new_world, after).items():
        message = f"{service}: after the {override.action} of {override.cluster}, {move}"
        yield Hold(kind=HoldKind.RETURN, subject=service, message=message, needs_admin=True)


def _check_last_cluster(
    world: World, override: Override, service: str, before: RoutingPlan, after: RoutingPlan
) -> list[str]:
    broken_routes = [
        route
        for route in after.services[service].routes_in_use()
        if _has_no_healthy_target(route)
        and not _has_no_healthy_target(matching_route(before, service, route))
    ]
    if not broken_routes:
        return []
    sources = abbreviate_areas([str(route.source) for route in broken_routes])
    noun = "address" if is_address_or_host_name(override.cluster) else "cluster"
    summary = f"{service}: {override.action} of {override.cluster} removes the last {noun} in rotation"
    if after.services[service].active:
        command = f"`{move_command(world, ServiceKey.parse(service))}`"
        return [f"{summary}, and no passive cluster replaces it; first run {command}"]
    return [f"{summary} for {sources}; forecast: {describe_forecast(broken_routes[0])}"]


def _check_certificates(effect: OverrideEffect, service: str) -> list[str]:
    override, new = effect.override, effect.after.services[service]
    before = ServiceInPlan(effect.old_world, service, effect.before.services.get(service, new))
    after = ServiceInPlan(effect.new_world, service, new)
    for host in new.hosts:
        if move := move_without_certificate(before, after, host):
            return [f"{service}: after the {override.action} of {override.cluster}, {move}"]
    return []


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


def _has_no_healthy_target(route: Route | None) -> bool:
    if route is None:
        return False
    return not route.targets or all(
        target.because.reason in NO_HEALTHY_CLUSTER_REASONS for target in route.targets
    )
