# SPDX-License-Identifier: Apache-2.0
"""Splits a route configuration by virtual host, so that services can switch to new routes one by one.

The module is pure, and decides which old and new virtual hosts are published together. Envoy rejects a whole
route configuration if a domain occurs in it twice.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from itertools import chain

from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.model.ids import ServiceKey
from gtm.xds.memo import SizeBoundedMemo
from gtm.xds.patches.scoped_filters import copy_enabled_filters, envoy_filters_in_host
from gtm.xds.resource import ROUTE, Resource, make_resource
from gtm.xds.resources.http_filters.jwt_authn_rbac import with_security_of
from gtm.xds.resources.names import is_service_virtual_host
from gtm.xds.resources.route.virtual_hosts import clusters_of

VirtualHostName = str
"""The `name` of an Envoy virtual host, which is not one of its domains."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VirtualHostSummary:
    """A virtual host's name, its domains with any duplicates, and the Envoy clusters that it routes to."""

    name: str
    listed_domains: tuple[str, ...]
    clusters: frozenset[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class ParsedVirtualHost(VirtualHostSummary):
    """A virtual host with its serialised form and its set of distinct domains."""

    body: bytes
    domains: frozenset[str]


@dataclass(frozen=True, kw_only=True)
class RouteConfigByVirtualHost:
    """A route configuration with its virtual hosts by name."""

    resource: Resource
    hosts: Mapping[VirtualHostName, ParsedVirtualHost]

    @cached_property
    def services(self) -> frozenset[ServiceKey]:
        return frozenset(ServiceKey.parse(name) for name in self.hosts if is_service_virtual_host(name))

    @cached_property
    def clusters(self) -> frozenset[str]:
        return frozenset().union(*(host.clusters for host in self.hosts.values()))


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposedVirtualHosts:
    """The virtual hosts to publish, and the names of those that cannot switch yet."""

    hosts: Mapping[VirtualHostName, ParsedVirtualHost]
    waiting_host_names: frozenset[str]


@lru_cache(maxsize=8)
def parse_route_config(resource: Resource) -> RouteConfigByVirtualHost:
    """Parse a route configuration. The result is cached for all gateways of a cluster."""
    return RouteConfigByVirtualHost(
        resource=resource, hosts={host.name: host for host in read_hosts(resource)}
    )


def read_hosts(resource: Resource) -> list[ParsedVirtualHost]:
    """Return the virtual hosts of a route configuration, in order.

    Parsed hosts are cached, because they recur across clusters, gateways and versions.
    """
    hosts = route_pb2.RouteConfiguration.FromString(resource.body).virtual_hosts
    return [_HOSTS[host.SerializeToString(deterministic=True)] for host in hosts]


def read_host_summaries(resource: Resource) -> Sequence[VirtualHostSummary]:
    """Summarise the virtual hosts without joining the parts of the resource."""
    if len(resource.parts) == 1:
        return read_hosts(resource)
    return list(chain.from_iterable(map(_PARTS.__getitem__, resource.parts)))


def summarize_part(serialised_route_config: bytes) -> Sequence[VirtualHostSummary]:
    return _PARTS[serialised_route_config]


def _read_part(serialised_route_config: bytes) -> tuple[VirtualHostSummary, ...]:
    return tuple(
        VirtualHostSummary(
            name=host.name, listed_domains=tuple(host.domains[:]), clusters=frozenset(clusters_of(host))
        )
        for host in route_pb2.RouteConfiguration.FromString(serialised_route_config).virtual_hosts[:]
    )


def _read_host(serialised_host: bytes) -> ParsedVirtualHost:
    host = route_components_pb2.VirtualHost.FromString(serialised_host)
    listed_domains = tuple(host.domains[:])
    clusters = frozenset(clusters_of(host))
    return ParsedVirtualHost(
        name=host.name,
        body=serialised_host,
        listed_domains=listed_domains,
        domains=frozenset(listed_domains),
        clusters=clusters,
    )


_PARTS = SizeBoundedMemo(_read_part)
_HOSTS = SizeBoundedMemo(_read_host)


def with_virtual_hosts(
    route_config: RouteConfigByVirtualHost, hosts: Mapping[str, ParsedVirtualHost]
) -> RouteConfigByVirtualHost:
    """Return the target route configuration with its virtual hosts replaced by `hosts`."""
    if hosts is route_config.hosts or hosts == route_config.hosts:
        return route_config
    message = route_pb2.RouteConfiguration.FromString(route_config.resource.body)
    message.ClearField("virtual_hosts")
    for _, host in sorted(hosts.items()):
        message.virtual_hosts.add().ParseFromString(host.body)
    return RouteConfigByVirtualHost(
        resource=make_resource(ROUTE, route_config.resource.name, message), hosts=hosts
    )


def compose_virtual_hosts(
    old_hosts: Mapping[str, ParsedVirtualHost],
    new_hosts: Mapping[str, ParsedVirtualHost],
    *,
    is_ready: Callable[[ParsedVirtualHost], bool],
    removed_hosts_to_keep: Iterable[str] = (),
) -> ComposedVirtualHosts:
    """Switch each virtual host that is ready. The others keep their old version, or are omitted if new.

    `removed_hosts_to_keep` names removed virtual hosts that stay for now, unless another host claims one of
    their domains. A virtual host also waits while a host that has not switched still has one of its domains.
    """
    if old_hosts is new_hosts:
        return ComposedVirtualHosts(hosts=new_hosts, waiting_host_names=frozenset())
    changed = {
        name
        for name, host in new_hosts.items()
        if old_hosts.get(name) is not host and old_hosts.get(name) != host
    }
    switching = {name for name in changed if is_ready(new_hosts[name])}
    while True:
        domains_in_use = frozenset().union(
            *(old_hosts[name].domains for name in changed - switching if name in old_hosts)
        )
        blocked = {name for name in switching if new_hosts[name].domains & domains_in_use}
        if not blocked:
            break
        switching -= blocked
    hosts = {name: new_hosts[name] for name in new_hosts if name not in changed or name in switching}
    hosts |= {name: old_hosts[name] for name in changed - switching if name in old_hosts}
    claimed = set().union(*(host.domains for host in hosts.values()))
    hosts |= {
        name: old_hosts[name]
        for name in removed_hosts_to_keep
        if name in old_hosts and not old_hosts[name].domains & claimed
    }
    return ComposedVirtualHosts(hosts=hosts, waiting_host_names=frozenset(changed - switching))


# While a virtual host's new version is pending or NACKed, its access policies and filters still apply.


@lru_cache(maxsize=1 << 10)
def with_current_policies(
    old_host: ParsedVirtualHost, new_host: ParsedVirtualHost
) -> ParsedVirtualHost | None:
    """Return the old host with the new policies and filters; None if its routes cannot take them."""
    body = with_security_of(old_host.body, new_host.body)
    if body is None:
        return None
    return replace(
        old_host, body=copy_enabled_filters(body, new_host.body, envoy_filters_in_host(new_host.body))
    )
