# SPDX-License-Identifier: Apache-2.0
"""Describes each host of a service for its report: load balancers, backends and readiness. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gtm.model.report import BackendHealth, BackendPath, Exposure, HostGroup, HttpHost, LocalityHealth
from gtm_agent.services import DiscoveredService, HostRoute

_MAX_HTTP_HOSTS = 10
"""The limit for each load balancer in one report. Witnesses request only a few hosts."""
_MAX_PATHS = 10
"""The limit for each backend of a host. One shared path is enough to match a backend between clusters."""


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
    optional = {name for route in service.host_routes for name in route.optional_services} - {
        name
        for route in service.host_routes
        for name in route.backing_services
        if name not in route.optional_services
    }
    groups: dict[tuple[tuple[str, ...], tuple[str, ...], tuple[BackendPath, ...]], list[str]] = {}
    http_hosts: dict[str, list[HttpHost]] = {}
    for host, routes in sorted(routes_by_host.items()):
        declared = {balancer.name for route in routes for balancer in route.load_balancers}
        gateways = tuple(name for name in public_gateways if keeps_previous or name in declared)
        names = tuple(sorted({name for route in routes for name in route.backing_services}))
        paths = tuple(_first_paths(routes))
        groups.setdefault((gateways, names, paths), []).append(host)
        # The source has checked the readiness of the pods behind `/`, but not their probes.
        failing_roots = {entry.backend for entry in paths if not entry.path} - ready - optional
        if not (ready.isdisjoint(names) or failing_roots):
            for http_host in _http_hosts(host, routes, gateways):
                http_hosts.setdefault(http_host.gateway, []).append(http_host)
    limited = [http_host for hosts in http_hosts.values() for http_host in hosts[:_MAX_HTTP_HOSTS]]
    return replace(
        service.exposed_hosts,
        ready_http_hosts=tuple(sorted(limited, key=lambda entry: (entry.host, entry.gateway))),
        host_groups=tuple(
            HostGroup(hosts=tuple(hosts), gateways=gateways, backends=names, paths=paths)
            for (gateways, names, paths), hosts in groups.items()
        ),
        backends=tuple(replace(backend, is_optional=backend.name in optional) for backend in backends),
        legacy_counts=legacy_counts,
    )


def _first_paths(routes: Sequence[HostRoute]) -> Iterator[BackendPath]:
    counts = Counter[str]()
    for entry in sorted({entry for route in routes for entry in route.paths}):
        counts[entry.backend] += 1
        if counts[entry.backend] <= _MAX_PATHS:
            yield entry


def _http_hosts(host: str, routes: Sequence[HostRoute], gateways: Sequence[str]) -> Iterator[HttpHost]:
    uses_tls: dict[str, bool] = {}
    for route in routes:
        for balancer in route.load_balancers if route.allows_http_checks else ():
            uses_tls[balancer.name] = uses_tls.get(balancer.name) or balancer in route.tls_load_balancers
    for name in gateways:
        if name in uses_tls:
            yield HttpHost(host=host, gateway=name, tls=uses_tls[name])
