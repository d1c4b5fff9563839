# SPDX-License-Identifier: Apache-2.0
"""Describes each host of a service for its report: load balancers, backends and readiness. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gtm.model.report import BackendHealth, BackendPath, Exposure, HostGroup, HttpHost
from gtm_agent.services import DiscoveredService, HostRoute

_MAX_HTTP_HOSTS = 1000
"""The limit for each load balancer in one report."""
_MAX_PATHS = 10
"""The limit for each backend of a host. One shared path is enough to match a backend between clusters."""


def describe_exposure(
    service: DiscoveredService,
    backends: tuple[BackendHealth, ...],
    public_gateways: Sequence[str],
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
    http_hosts: list[HttpHost] = []
    path_only_hosts: list[HttpHost] = []
    for host, routes in sorted(routes_by_host.items()):
        declared = {balancer.name for route in routes for balancer in route.load_balancers}
        gateways = tuple(name for name in public_gateways if keeps_previous or name in declared)
        names = tuple(sorted({name for route in routes for name in route.backing_services}))
        paths = tuple(_first_paths(routes))
        groups.setdefault((gateways, names, paths), []).append(host)
        # The source has checked the readiness of the pods behind `/`, but not their probes.
        failing_roots = {entry.backend for entry in paths if not entry.path} - ready - optional
        allows_root = not (ready.isdisjoint(names) or failing_roots)
        for http_host, can_request_root in _http_hosts(
            host, routes, gateways, ready, allows_root=allows_root
        ):
            (http_hosts if can_request_root else path_only_hosts).append(http_host)
    return replace(
        service.exposed_hosts,
        ready_http_hosts=_limited(http_hosts),
        path_only_hosts=_limited(path_only_hosts),
        host_groups=tuple(
            HostGroup(hosts=tuple(hosts), gateways=gateways, backends=names, paths=paths)
            for (gateways, names, paths), hosts in groups.items()
        ),
        backends=tuple(replace(backend, is_optional=backend.name in optional) for backend in backends),
    )


def _first_paths(routes: Sequence[HostRoute]) -> Iterator[BackendPath]:
    counts = Counter[str]()
    for entry in sorted({entry for route in routes for entry in route.paths}):
        counts[entry.backend] += 1
        if counts[entry.backend] <= _MAX_PATHS:
            yield entry


def _limited(hosts: Sequence[HttpHost]) -> tuple[HttpHost, ...]:
    counts, kept = Counter[str](), []
    for host in sorted(hosts, key=lambda entry: (entry.host, entry.gateway)):
        counts[host.gateway] += 1
        if counts[host.gateway] <= _MAX_HTTP_HOSTS:
            kept.append(host)
    return tuple(kept)


def _http_hosts(
    host: str, routes: Sequence[HostRoute], gateways: Sequence[str], ready: set[str], *, allows_root: bool
) -> Iterator[tuple[HttpHost, bool]]:
    """Yield the host at each load balancer where it can be checked, and whether `/` may be requested."""
    for name in gateways:
        here = [route for route in routes if any(each.name == name for each in route.load_balancers)]
        with_root = [route for route in here if allows_root and route.allows_http_checks]
        routes_root = any(not any(map(str.isalnum, each.path)) for route in with_root for each in route.paths)
        paths = [
            (each.path, route)
            for route in (() if routes_root else here)
            for each in route.request_paths
            if ready.issuperset(each.backing_services)
        ]
        if checked := with_root or [route for _, route in paths]:
            uses_tls = any(each.name == name for route in checked for each in route.tls_load_balancers)
            path = min((path for path, _ in paths), default="")
            yield HttpHost(host=host, gateway=name, tls=uses_tls, path=path), bool(with_root)
