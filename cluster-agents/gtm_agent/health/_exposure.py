# SPDX-License-Identifier: Apache-2.0
"""Describes each host of a service for its report: load balancers, backends and readiness. Pure."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gtm.model.report import BackendHealth, Exposure, HostGroup, HttpHost, LocalityHealth
from gtm_agent.services import DiscoveredService, HostRoute

_MAX_HTTP_HOSTS = 10
"""The limit for each load balancer in one report. Witnesses request only a few hosts."""


def describe_exposure(
    service: DiscoveredService,
    backends: tuple[BackendHealth, ...],
    public_gateways: Sequence[str],
    legacy_counts: tuple[LocalityHealth, ...] | None,
) -> Exposure | None:
    """Add the state of each host to the service's exposure. Only `public_gateways` have addresses."""
    if service.exposed_hosts is None or not service.host_routes:
        return service.exposed_hosts
    routes_by_host: dict[str, list[HostRoute]] = {}
    for route in service.host_routes:
        routes_by_host.setdefault(route.host, []).append(route)
    # The previous load balancers stay in effect while the objects name none that has an address.
    keeps_previous = service.has_only_hosts and not any(
        balancer.name in public_gateways for balancer in service.load_balancers or ()
    )
    ready = {backend.name for backend in backends if any(count.healthy for count in backend.localities)}
    groups: dict[tuple[tuple[str, ...], tuple[str, ...]], list[str]] = {}
    http_hosts: dict[str, list[HttpHost]] = {}
    for host, routes in sorted(routes_by_host.items()):
        declared = {balancer.name for route in routes for balancer in route.load_balancers}
        gateways = tuple(name for name in public_gateways if keeps_previous or name in declared)
        names = tuple(sorted({name for route in routes for name in route.backing_services}))
        groups.setdefault((gateways, names), []).append(host)
        if ready.issuperset(names):
            for http_host in _http_hosts(host, routes, gateways):
                http_hosts.setdefault(http_host.gateway, []).append(http_host)
    limited = [http_host for hosts in http_hosts.values() for http_host in hosts[:_MAX_HTTP_HOSTS]]
    return replace(
        service.exposed_hosts,
        ready_http_hosts=tuple(sorted(limited, key=lambda entry: (entry.host, entry.gateway))),
        host_groups=tuple(
            HostGroup(hosts=tuple(hosts), gateways=gateways, backends=names)
            for (gateways, names), hosts in groups.items()
        ),
        backends=backends,
        legacy_counts=legacy_counts,
    )


def _http_hosts(host: str, routes: Sequence[HostRoute], gateways: Sequence[str]) -> Iterator[HttpHost]:
    if host.startswith("*"):
        return
    uses_tls: dict[str, bool] = {}
    for route in routes:
        for balancer in route.load_balancers if route.allows_http_checks else ():
            uses_tls[balancer.name] = uses_tls.get(balancer.name) or balancer in route.tls_load_balancers
    for name in gateways:
        if name in uses_tls:
            yield HttpHost(host=host, gateway=name, tls=uses_tls[name])
