# SPDX-License-Identifier: Apache-2.0
"""Lays the addresses and reports that a node learns without etcd over its stored state. Pure.

They come from the agents at the node's own site, and from its own lookups of load balancers' names.
Invariant: an overlay replaces only profiles and service reports, and adds only addresses that have passed the
node's checks. `gtm.routing.local_plan` decides what each service takes from it.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import ip_address
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from gtm.model.ids import ClusterName, GatewayName, Position, ServiceKey, ServiceName, UnixTime
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, Gateway, ServiceReport
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.world import World

GatewaysByCluster = dict[ClusterName, tuple[Gateway, ...]]


class SiteReport(msgspec.Struct, frozen=True, kw_only=True):
    """The records that an agent would write to etcd. They stay in effect if the agent falls silent."""

    profile: ClusterProfile
    services: dict[ServiceName, ServiceReport]
    silent_since_s: UnixTime | None = None
    """When the node last heard the agent, or None while it does."""


class Overlay(msgspec.Struct, frozen=True, kw_only=True):
    """What a node has learned since it lost etcd. Clusters without a change are left out."""

    reports: dict[ClusterName, SiteReport] = {}
    gateways: GatewaysByCluster = {}
    """The gateways with the addresses that DNS may return."""
    gateways_to_check: GatewaysByCluster = {}
    """The same, with the addresses that have yet to pass."""
    stored_position: Position = Position(0, 0)
    """The position of the state underneath."""

    @property
    def heard_agents(self) -> frozenset[ClusterName]:
        return frozenset(name for name, report in self.reports.items() if report.silent_since_s is None)


NO_OVERLAY = Overlay()


def next_overlay(
    world: World,
    previous: Overlay,
    *,
    reports: Mapping[ClusterName, SiteReport],
    resolved: Mapping[str, Sequence[str]],
    passing: Collection[str],
) -> Overlay:
    """Return the overlay for the agents' last `reports`, and the addresses of the names in `resolved`.

    A gateway keeps its addresses until a new one is in `passing`.
    """
    adopted: GatewaysByCluster = {}
    to_check: GatewaysByCluster = {}
    for cluster, profile in world.profiles.items():
        current = _by_name((*profile.gateways, *previous.gateways.get(cluster, ())))
        report = reports.get(cluster)
        reported = _by_name(report.profile.gateways if report else ())
        is_heard = report is not None and report.silent_since_s is None
        in_use, checked = [], []
        for name, gateway in (reported | current).items():
            from_agent = reported[name].addresses if name in reported else ()
            from_lookup = _of_same_scope(resolved.get(_host_of(gateway), ()), gateway.addresses)
            sources = (from_agent, from_lookup) if is_heard else (from_lookup, from_agent)
            addresses = _adopt(gateway.addresses if name in current else (), sources, passing)
            if addresses or name in current:
                in_use.append(replace(gateway, addresses=addresses))
            candidates = dict.fromkeys((*addresses, *from_agent, *from_lookup))
            checked.append(replace(gateway, addresses=tuple(candidates)))
        if tuple(in_use) != profile.gateways:
            adopted[cluster] = tuple(in_use)
        if tuple(checked) != profile.gateways:
            to_check[cluster] = tuple(checked)
    known_reports = {cluster: report for cluster, report in reports.items() if cluster in world.profiles}
    if not (known_reports or adopted or to_check):
        return NO_OVERLAY
    overlay = Overlay(
        reports=known_reports, gateways=adopted, gateways_to_check=to_check, stored_position=world.position
    )
    return previous if overlay == previous else overlay


def load_balancer_hosts(world: World, overlay: Overlay) -> set[str]:
    """Return the host names of all external load balancers."""
    stored = (profile.gateways for profile in world.profiles.values())
    all_gateways = (*stored, *overlay.gateways_to_check.values())
    return {host for gateways in all_gateways for gateway in gateways if (host := _host_of(gateway))}


def world_to_check(world: World, overlay: Overlay) -> World:
    """Return the stored state with the reported services, and with every address that DNS may soon return."""
    return _overlaid(world, overlay.gateways_to_check, overlay.reports)


class CheckedWorld(NamedTuple):
    """A result of `world_to_check`, with its arguments."""

    stored: World
    overlay: Overlay
    result: World


def next_checked_world(previous: CheckedWorld | None, world: World, overlay: Overlay) -> CheckedWorld:
    """Reuse the previous reports if their inputs are the same, so that a heartbeat reads no service."""
    if (
        previous is None
        or previous.result is previous.stored
        or previous.stored.services is not world.services
        or previous.stored.profiles is not world.profiles
        or previous.overlay.reports != overlay.reports
        or previous.overlay.gateways_to_check != overlay.gateways_to_check
    ):
        return CheckedWorld(world, overlay, world_to_check(world, overlay))
    result = world.evolve(profiles=previous.result.profiles, services=previous.result.services)
    return CheckedWorld(world, overlay, result)


def world_to_plan(world: World, overlay: Overlay) -> World:
    """Return the stored state with the reported services, and with the addresses that have passed."""
    return _overlaid(world, overlay.gateways, overlay.reports)


def _overlaid(world: World, gateways: GatewaysByCluster, reports: Mapping[ClusterName, SiteReport]) -> World:
    if not (gateways or reports):
        return world
    profiles = world.profiles.update(
        {
            name: replace(world.profiles[name], gateways=gateways[name])
            for name in gateways.keys() & world.profiles
        }
    )
    services = world.services
    for cluster in reports.keys() & profiles:
        load_balancers = {gateway.name for gateway in profiles[cluster].gateways if gateway.is_foreign}
        reported = {ServiceKey.parse(name): report for name, report in reports[cluster].services.items()}
        for key in {*reported, *world.services}:
            by_cluster = services.get(key, Map())
            stored = by_cluster.get(cluster)
            if key in reported:
                report = _with_known_gateways(reported[key], stored, load_balancers)
                if report != stored:
                    services = services.set(key, by_cluster.set(cluster, report))
            elif stored is not None:
                services = services.set(key, by_cluster.delete(cluster))
    return world.evolve(profiles=profiles, services=services)


def _with_known_gateways(
    report: ServiceReport, stored: ServiceReport | None, load_balancers: Collection[GatewayName]
) -> ServiceReport:
    """Keep the stored gateways, unless the service is behind a load balancer that has an address.

    An agent that restarts without etcd knows neither its Envoys' routes, nor the result of a failed lookup.
    """
    if stored is None or any(name in load_balancers for name in report.served.public):
        return report
    if not (report.exposure and stored.exposure):
        return replace(report, served=stored.served)
    stored_gateways = {host: group.gateways for group in stored.exposure.host_groups for host in group.hosts}
    groups = tuple(
        replace(group, hosts=(host,), gateways=stored_gateways.get(host, ()))
        for group in report.exposure.host_groups
        for host in group.hosts
    )
    return replace(report, served=stored.served, exposure=replace(report.exposure, host_groups=groups))


def _adopt(
    current: tuple[str, ...], sources: Iterable[Sequence[str]], passing: Collection[str]
) -> tuple[str, ...]:
    """Follow the first source that has a passing address.

    A node without IPv6 cannot verify an IPv6 address, so a family in which none passes keeps its addresses.
    """
    for source in sources:
        if verified_families := {":" in address for address in source if address in passing}:
            unverified_families = {":" in address for address in source} - verified_families
            addresses = {address for address in source if address in passing or address in current}
            addresses |= {address for address in current if (":" in address) in unverified_families}
            return current if addresses == set(current) else tuple(sorted(addresses))
    return current


def _of_same_scope(resolved: Sequence[str], known: Sequence[str]) -> Sequence[str]:
    """A resolver with a private view of a public name must not put private addresses into public answers."""
    if resolved and all(is_address(address) and ip_address(address).is_global for address in known):
        return [address for address in resolved if ip_address(address).is_global]
    return resolved


def _host_of(gateway: Gateway) -> str:
    """Return an external load balancer's host name, or '' if it has none. Agents name it `host:port`."""
    host = gateway.name.rpartition(":")[0].strip("[]")
    return host if gateway.is_foreign and not is_address(host) else ""


def _by_name(gateways: Iterable[Gateway]) -> dict[GatewayName, Gateway]:
    return {gateway.name: gateway for gateway in gateways}
