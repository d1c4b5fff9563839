# SPDX-License-Identifier: Apache-2.0
"""Extracts hosts, load balancers and backend Services from an Ingress or a route.

An Ingress has the hosts of its rules, plus its `tls` hosts if it has a default backend. Its load balancers
come from its status. Their port is 443 with `tls` and 80 without, unless the status names another.

A route has the intersection of its hosts with those of its listeners (Gateway API, `Hostname`). Its load
balancers are the addresses of its Gateways, and a TLS listener is preferred.

The address annotation of an Ingress or Gateway replaces the addresses in its status.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from gtm.model.document_base import HOST
from gtm.model.ids import ServiceKey
from gtm_agent.kubernetes.ingress_types import (
    HttpIngressPath,
    Ingress,
    IngressLoadBalancerAddress,
    KubeGateway,
    KubeGatewayListener,
    KubeRoute,
    RouteMatch,
)
from gtm_agent.services import LoadBalancerAddress
from gtm_agent.sources.kubernetes._alb_actions import is_action, services_behind
from gtm_agent.sources.kubernetes.annotations import published_addresses

HTTP, HTTPS = 80, 443
_USES_TLS = {"HTTP": False, "HTTPS": True, "TLS": True}
"""The listener protocols that route by host name, and whether each uses TLS."""
_CANARY = "nginx.ingress.kubernetes.io/canary"
_ACME_CHALLENGES = "/.well-known/acme-challenge"
_MAX_PATH_LENGTH = 100
_PATH_AND_ANY_REST = re.compile(r"\^?(/[\w/.~-]{1,100}?)(?:\(/\|\$\))?(?:\??\(\.\*\)|\.\*|\*)?\$?", re.ASCII)
"""A plain path, which may end in a pattern for any rest, as in `/v1/*` or `/v1(/|$)(.*)`."""


@dataclass(frozen=True, slots=True)
class BackendServiceRef:
    """A backend Service and its port number or name."""

    service: ServiceKey
    port: int | str


@dataclass(frozen=True, slots=True)
class RoutedPath:
    """A path and its backends. A path without backends is answered by the load balancer."""

    path: str
    backends: tuple[BackendServiceRef, ...]
    is_canary: bool = False
    request_path: str = ""
    """The path of a plain GET request that is routed here, or empty if none is known."""

    @property
    def is_optional(self) -> bool:
        """Whether the host works without these backends."""
        return self.is_canary or self.path.startswith(_ACME_CHALLENGES)

    @property
    def is_root(self) -> bool:
        """Whether a health check's `GET /` may go here. That includes patterns such as `/(.*)`."""
        return not (self.is_canary or any(map(str.isalnum, self.path)))


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteHostsAndBackends:
    """The hosts, load balancers and backends of one object."""

    hosts: tuple[str, ...]
    load_balancers: tuple[LoadBalancerAddress, ...]
    backends: tuple[BackendServiceRef, ...]
    has_tls: bool
    errors: tuple[str, ...] = ()
    backends_by_host: Mapping[str, tuple[BackendServiceRef, ...]] = field(default_factory=dict)
    """The hosts that use only some of the `backends`."""
    load_balancers_by_host: Mapping[str, tuple[LoadBalancerAddress, ...]] = field(default_factory=dict)
    """The hosts that use only some of the `load_balancers`."""
    tls_load_balancers: tuple[LoadBalancerAddress, ...] = ()
    needs_no_backend: bool = False
    """Whether the load balancer responds by itself, for example with a redirect."""
    has_alb_action: bool = False
    paths_by_host: Mapping[str, tuple[RoutedPath, ...]] = field(default_factory=dict)

    def load_balancers_of(self, host: str) -> tuple[LoadBalancerAddress, ...]:
        return self.load_balancers_by_host.get(host, self.load_balancers)

    def required_backends(self, host: str) -> Iterator[BackendServiceRef]:
        for path in self.paths_by_host[host]:
            if not path.is_optional:
                yield from path.backends


def read_ingress(ingress: Ingress) -> RouteHostsAndBackends:
    spec = ingress.spec
    paths_by_host: dict[str, list[HttpIngressPath]] = {}
    for rule in spec.rules or ():
        paths = paths_by_host.setdefault(_canonical_host(rule.host), [])
        paths += rule.http.paths if rule.http else ()
    all_paths = [path for paths in paths_by_host.values() for path in paths]
    if spec.default_backend:
        for host in (host for tls in spec.tls or () for host in tls.hosts or ()):
            paths_by_host.setdefault(_canonical_host(host), [])
        if not _backend_services(ingress, all_paths):
            default = HttpIngressPath(spec.default_backend)
            all_paths.append(default)
            paths_by_host = {host: [*paths, default] for host, paths in paths_by_host.items()}
    hosts, errors = _valid_hosts(filter(None, paths_by_host))
    has_tls = bool(spec.tls)
    is_canary = (ingress.metadata.annotations or {}).get(_CANARY, "").lower() == "true"
    balancers = {
        LoadBalancerAddress(address, _port(load_balancer, has_tls))
        for load_balancer in ingress.status.load_balancer.ingress or (IngressLoadBalancerAddress(),)
        for address in published_addresses(ingress, [load_balancer.ip or load_balancer.hostname])
    }
    return RouteHostsAndBackends(
        hosts=hosts,
        load_balancers=tuple(sorted(balancers)),
        backends=_backend_services(ingress, all_paths),
        has_tls=has_tls,
        errors=errors,
        backends_by_host={
            host: _backend_services(ingress, paths_by_host[host]) for host in hosts if paths_by_host[host]
        },
        tls_load_balancers=tuple(sorted(balancers)) if has_tls else (),
        needs_no_backend=any(path.backend.service for path in all_paths),
        has_alb_action=any(is_action(path.backend.service) for path in all_paths if path.backend.service),
        paths_by_host={
            host: tuple(
                RoutedPath(
                    _canonical_path(path.path),
                    _backend_services(ingress, [path]),
                    is_canary,
                    _request_path(path.path),
                )
                for path in paths_by_host[host] or all_paths
            )
            for host in hosts
        },
    )


def _canonical_path(path: str) -> str:
    return path.rstrip("/*")[:_MAX_PATH_LENGTH]


def _request_path(pattern: str) -> str:
    match = _PATH_AND_ANY_REST.fullmatch(pattern)
    return match[1] if match else ""


def _backend_services(ingress: Ingress, paths: Iterable[HttpIngressPath]) -> tuple[BackendServiceRef, ...]:
    services = {
        BackendServiceRef(ServiceKey(ingress.metadata.namespace, name), port): None
        for path in paths
        if path.backend.service
        for name, port in services_behind(ingress, path.backend.service)
    }
    return tuple(services)


def _port(load_balancer: IngressLoadBalancerAddress, has_tls: bool) -> int:
    """Return the standard HTTP or HTTPS port, unless the status lists only other ports."""
    standard_port = HTTPS if has_tls else HTTP
    listed_ports = [
        entry.port for entry in load_balancer.ports or () if entry.port and entry.protocol == "TCP"
    ]
    return standard_port if standard_port in listed_ports or not listed_ports else listed_ports[0]


def read_route(
    route: KubeRoute, parents: Iterable[tuple[KubeGateway, Sequence[KubeGatewayListener]]]
) -> RouteHostsAndBackends:
    """Parse a route. `parents` has each of its Gateways, with the listeners that it is attached to."""
    balancers_by_host: dict[str, set[LoadBalancerAddress]] = {}
    tls_balancers: set[LoadBalancerAddress] = set()
    has_tls = False
    for gateway, listeners in parents:
        hosts_by_listener = {
            listener: shared
            for listener in listeners
            if listener.protocol in _USES_TLS
            and (shared := list(_intersect_hosts(route.spec.hostnames or (), listener.hostname or "")))
        }
        if not hosts_by_listener:
            continue
        best = max(hosts_by_listener, key=lambda listener: _USES_TLS[listener.protocol])
        addresses = published_addresses(gateway, _addresses(gateway))
        balancers = {LoadBalancerAddress(address, best.port) for address in addresses}
        for host in chain.from_iterable(hosts_by_listener.values()):
            balancers_by_host.setdefault(_canonical_host(host), set()).update(balancers)
        if _USES_TLS[best.protocol]:
            has_tls = True
            tls_balancers |= balancers
    paths = tuple(_route_paths(route))
    backends = {backend: None for path in paths for backend in path.backends}
    hosts, errors = _valid_hosts(balancers_by_host)
    return RouteHostsAndBackends(
        hosts=hosts,
        load_balancers=tuple(sorted({balancer for host in hosts for balancer in balancers_by_host[host]})),
        backends=tuple(backends),
        has_tls=has_tls,
        errors=errors,
        load_balancers_by_host={
            host: tuple(sorted(balancers_by_host[host])) for host in hosts if any(balancers_by_host.values())
        },
        tls_load_balancers=tuple(sorted(tls_balancers)),
        needs_no_backend=bool(redirect_hosts(route)),
        paths_by_host=dict.fromkeys(hosts, paths),
    )


def _route_paths(route: KubeRoute) -> Iterator[RoutedPath]:
    for rule in route.spec.rules or ():
        backends = tuple(
            BackendServiceRef(ServiceKey(ref.namespace or route.metadata.namespace, ref.name), ref.port or 0)
            for ref in rule.backend_refs or ()
            if ref.kind == "Service" and ref.weight
        )
        for match in (rule.matches or (RouteMatch(),)) if backends else ():
            # A plain request for the path does not reach these backends.
            suffix = " (conditional)" if match.headers or match.query_params else ""
            request_path = "" if suffix else _request_path(match.path.value)
            yield RoutedPath(_canonical_path(match.path.value) + suffix, backends, request_path=request_path)


def redirect_hosts(route: KubeRoute) -> set[str]:
    """Return the hosts that a route without backends redirects to. An empty string is the request's host."""
    rules = route.spec.rules or ()
    if any(rule.backend_refs for rule in rules):
        return set()
    redirects = (entry.request_redirect for rule in rules for entry in rule.filters or ())
    return {redirect.hostname or "" for redirect in redirects if redirect}


def _addresses(gateway: KubeGateway) -> Iterator[str]:
    for address in gateway.status.addresses or ():
        if address.value and address.type in {None, "IPAddress", "Hostname"}:
            yield address.value


def _intersect_hosts(route_hosts: Sequence[str], listener_host: str) -> Iterator[str]:
    """Yield the hosts that match both a route and a listener. An empty string matches every host."""
    if not route_hosts or not listener_host:
        if route_hosts:
            yield from route_hosts
        elif listener_host:
            yield listener_host
        return
    for host in route_hosts:
        if _matches_host(listener_host, host):
            yield host
        elif _matches_host(host, listener_host):
            yield listener_host


def _matches_host(pattern: str, host: str) -> bool:
    return pattern == host or (pattern.startswith("*.") and host.endswith(pattern.removeprefix("*")))


def _canonical_host(host: str) -> str:
    return host.lower().removesuffix(".")


def _valid_hosts(declared_hosts: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the valid DNS names, sorted, and an error for each invalid name."""
    hosts = sorted(declared_hosts)
    invalid = [host for host in hosts if len(host) > 253 or not re.match(HOST, host.removeprefix("*."))]
    errors = tuple(f"{host[:70]!r} is not a valid DNS host name and is ignored" for host in invalid)
    return tuple(host for host in hosts if host not in invalid), errors
