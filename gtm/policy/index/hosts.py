# SPDX-License-Identifier: Apache-2.0
"""Resolves the hosts in routing resources to services. Pure.

A host that no service owns is assigned to the first service that the oldest resource for that host routes to.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import NamedTuple

from gtm.model.document import (
    Gateway,
    GlobalService,
    GRPCRoute,
    HTTPRoute,
    ReferenceGrant,
    TCPRoute,
    TLSRoute,
    VirtualService,
)
from gtm.model.document.gateway import AcceptedHost
from gtm.model.document.gateway_api.http_route import GATEWAY_GROUP, BackendRefPart
from gtm.model.document.gateway_api.reference_grant import CrossNamespaceGrant
from gtm.model.document.index import Rank, TrackedTables, key_by_rank, sort_by_rank
from gtm.model.ids import PortNumber, ServiceKey
from gtm.model.traffic import DestinationPort
from gtm.policy.incremental.memo import Memo

MESH = "mesh"
"""Istio's gateway name for internal callers. Any other gateway name means the public listener."""
ANY_HOST = "*"
"""The wildcard that matches every host."""
SCHEME_PORTS = {"http": 80, "https": 443}
"""The default port of each URL scheme."""
IstioOrGatewayApiRoute = VirtualService | HTTPRoute | GRPCRoute | TCPRoute | TLSRoute


NO_BACKEND_MESSAGE = "routes to no service, so it applies only to hosts that no service owns"
"""The finding for a resource that matches every host but routes to no service."""


class AttachedListener(NamedTuple):
    """A Gateway listener that accepts hosts for a route. `port` is 0 if it is unknown.

    `excluded_hosts` belong to more specific listeners on the same port that the route is not attached to.
    `confined_to` is the route's namespace if the Gateway or its selector is missing. Nobody has then admitted
    the route, so it gets nothing of another namespace's services.
    """

    host_pattern: str
    excluded_hosts: tuple[str, ...] = ()
    port: int = 0
    confined_to: str = ""

    def reaches(self, service: ServiceKey | None) -> bool:
        """Return whether the route may take a service's public clients. None means an unowned host."""
        return service is None or self.confined_to in {"", service.namespace}

    def admits(self, host: str) -> bool:
        """Return whether the listener accepts a host or wildcard."""
        return host_covers(self.host_pattern, host) and not any(
            host_covers(excluded, host) for excluded in self.excluded_hosts
        )


@dataclass(frozen=True, kw_only=True, eq=False)
class HostIndex(TrackedTables):
    """An index of all hosts. `subsets` holds each service's subset names.

    `listeners_by_gateway` is keyed by the Gateway's `namespace/name`. `backend_by_unowned_host` maps public
    hosts and wildcards that no service owns to the service that they route to. `hosts_without_backend` are
    the unowned hosts that route to no service; they are attached to an arbitrary service and use none of its
    settings.
    """

    authorities_by_service: Mapping[ServiceKey, frozenset[str]]
    ports: Mapping[ServiceKey, tuple[PortNumber, ...]]
    subsets: Mapping[ServiceKey, frozenset[str]] = field(default_factory=dict)
    service_by_host: Mapping[str, ServiceKey] = field(default_factory=dict)
    internal_hosts: Mapping[ServiceKey, frozenset[str]] = field(default_factory=dict)
    """The `authorities_by_service` that internal callers use.

    They are aliases: naming one selects them all.
    """
    listeners_by_gateway: Mapping[str, tuple[AcceptedHost, ...]] = field(default_factory=dict)
    selector_by_gateway: Mapping[str, str] = field(default_factory=dict)
    """The selector of each Gateway, by `namespace/name`. As in Istio, equal selectors mean the same proxy."""
    backend_by_unowned_host: Mapping[str, ServiceKey] = field(default_factory=dict)
    hosts_without_backend: frozenset[str] = frozenset()
    grants: frozenset[CrossNamespaceGrant] = frozenset()
    non_http_ports: Mapping[ServiceKey, frozenset[int]] = field(default_factory=dict)
    """The ports of each service that aren't HTTP."""
    ranked_services_by_gateway_port: Mapping[int, Sequence[tuple[int, ServiceKey]]] = field(
        default_factory=dict
    )
    """The services that request each gateway port, as (position among all services, key)."""

    def match_owned_hosts(self, host: str, default_namespace: str) -> dict[ServiceKey, frozenset[str]]:
        """Return the services that a host matches, each with its matching authorities."""
        if "*" in host:
            suffix = host.removeprefix("*")
            matched = {
                key: frozenset(name for name in names if name.endswith(suffix))
                for key, names in self.authorities_by_service.items()
            }
            return {key: names for key, names in matched.items() if names}
        key = self.find(host, default_namespace)
        if key is None:
            return {}
        names = self.authorities_by_service[key]
        internal = self.internal_hosts.get(key, frozenset())
        if host in internal:
            return {key: internal}
        return {key: frozenset({host}) if host in names else names}

    def match_hosts(self, document: IstioOrGatewayApiRoute, host: str) -> dict[ServiceKey, frozenset[str]]:
        """Like `match_owned_hosts`, but include hosts that no service owns.

        `*` matches only the services that the resource routes to, so it can't capture other services'
        requests.
        """
        if host == ANY_HOST:
            matched = {key: self.authorities_by_service[key] for key in self.backends_of(document)}
        else:
            matched = self.match_owned_hosts(host, document.metadata.namespace or "")
        unowned_by_service: dict[ServiceKey, list[str]] = {}
        for unowned in self._matching_unowned_hosts(host):
            unowned_by_service.setdefault(self.backend_by_unowned_host[unowned], []).append(unowned)
        for key, names in unowned_by_service.items():
            matched[key] = matched.get(key, frozenset()).union(names)
        return matched

    def _matching_unowned_hosts(self, host: str) -> Iterable[str]:
        if "*" in host:
            return [unowned for unowned in self.backend_by_unowned_host if host_covers(host, unowned)]
        return [host] if host in self.backend_by_unowned_host else []

    def backends_of(self, document: IstioOrGatewayApiRoute) -> list[ServiceKey]:
        """Return the services that a resource routes to, in order and without duplicates."""
        namespace = document.metadata.namespace or ""
        if isinstance(document, VirtualService):
            spec = document.spec
            destinations = [target.destination for route in spec.http for target in route.route]
            destinations += [
                target.destination
                for route in (*(spec.tcp or ()), *(spec.tls or ()))
                for target in route.route
            ]
            keys = [self.find(destination.host, namespace) for destination in destinations]
        else:
            refs = [ref for rule in document.spec.rules for ref in rule.backend_refs]
            keys = [self.resolve_backend(document, ref) for ref in refs]
        return list(
            dict.fromkeys(key for key in keys if key is not None and key in self.authorities_by_service)
        )

    def resolve_backend(self, document: IstioOrGatewayApiRoute, backend: BackendRefPart) -> ServiceKey | None:
        """Return the service of a Gateway API backendRef, or None if it is invalid or not granted."""
        key = self.backend_key(document, backend)
        return (
            key
            if backend.has_known_kind and key in self.authorities_by_service and self.may_refer(document, key)
            else None
        )

    def backend_key(self, document: IstioOrGatewayApiRoute, backend: BackendRefPart) -> ServiceKey:
        """Return the service key that a Gateway API backendRef names, whether or not the service exists."""
        namespace = document.metadata.namespace or ""
        key = self.find(backend.name, namespace) if backend.kind == "Hostname" else None
        return key or ServiceKey(backend.namespace or namespace, backend.name)

    def may_refer(self, document: IstioOrGatewayApiRoute, key: ServiceKey) -> bool:
        """Return whether a route may refer to a service, existing or not. External hosts need no grant."""
        namespace = document.metadata.namespace or ""
        grants = (
            CrossNamespaceGrant(document.kind, namespace, key.namespace, name) for name in ("", key.name)
        )
        return key.namespace == namespace or "." in key.name or any(grant in self.grants for grant in grants)

    def is_catch_all_without_backend(self, document: IstioOrGatewayApiRoute) -> bool:
        """Return whether a resource matches `*` at a Gateway but routes to no service."""
        return (
            ANY_HOST in hosts_of(document)
            and not self.backends_of(document)
            and bool(self.attached_listeners(document))
        )

    def public_owner(self, host: str) -> ServiceKey | None:
        """Return the service that owns a public host, by name or through its most specific wildcard."""
        labels = host.split(".")
        for name in (host, *(".".join(["*", *labels[start:]]) for start in range(1, len(labels)))):
            key = self.service_by_host.get(name)
            if key is not None and "." not in key.name:  # a ServiceEntry's service is named after its host
                return key
        return None

    def admits(self, listeners: Iterable[AttachedListener], host: str) -> bool:
        """Return whether a route that is attached to `listeners` gets a public host."""
        return any(
            listener.admits(host) and (not listener.confined_to or listener.reaches(self.public_owner(host)))
            for listener in listeners
        )

    def attached_listeners(self, document: IstioOrGatewayApiRoute) -> list[AttachedListener]:
        """Return the Gateway listeners that a resource attaches to."""
        return self._attach(document, named_listeners(document))

    def listeners_of_gateways(self, document: VirtualService, names: Iterable[str]) -> list[AttachedListener]:
        """Return the listeners that a VirtualService attaches to through one of its `gateways` lists."""
        return self._attach(document, _istio_listeners(document, names))

    def _attach(
        self, document: IstioOrGatewayApiRoute, references: Iterable[tuple[str, _ListenerSelector]]
    ) -> list[AttachedListener]:
        namespace = document.metadata.namespace or ""
        parents: dict[str, list[_ListenerSelector]] = {}
        for name, selector in references:
            parents.setdefault(name, []).append(selector)
        attached: dict[AttachedListener, None] = {}
        for name, selectors in parents.items():
            if name not in self.listeners_by_gateway:
                attached[AttachedListener(ANY_HOST, confined_to=namespace)] = None
                continue
            listeners = self.listeners_by_gateway[name]
            selected = dict.fromkeys(
                listener
                for listener in listeners
                if listener.route_namespace in {"", namespace}
                and (listener.selected_namespaces is None or namespace in listener.selected_namespaces)
                and _allows_kind(listener, document)
                and any(selector.selects(listener) for selector in selectors)
            )
            unselected = [listener for listener in listeners if listener.port and listener not in selected]
            for listener in selected:
                narrower = dict.fromkeys(
                    candidate.host
                    for candidate in unselected
                    if candidate.port == listener.port
                    and host_breadth(candidate.host) < host_breadth(listener.host)
                )
                confined_to = namespace if listener.selected_namespaces is None else ""
                attached[AttachedListener(listener.host, tuple(narrower), listener.port, confined_to)] = None
        return list(attached)

    def gateway_selectors_of(self, document: IstioOrGatewayApiRoute) -> frozenset[str]:
        """Return the proxies that the resource's Gateways select."""
        return frozenset(self.selector_by_gateway.get(name, name) for name, _ in named_listeners(document))

    def custom_listener_ports(self, document: IstioOrGatewayApiRoute) -> tuple[int, ...]:
        """Return the ports of the listeners that a resource attaches to, except 80 and 443."""
        ports = {listener.port for listener in self.attached_listeners(document)}
        return tuple(sorted(ports - {0, *SCHEME_PORTS.values()}))

    def port_of(self, key: ServiceKey | None, requested_port: int | None) -> DestinationPort:
        """Return the service port that a destination selects. An unknown port selects the first port."""
        extra_ports = self.ports[key][1:] if key is not None else ()
        if requested_port is None:
            return DestinationPort(preserved_ports=extra_ports)
        return DestinationPort(requested_port if requested_port in extra_ports else 0)

    def find(self, host: str, default_namespace: str) -> ServiceKey | None:
        """Return the service for a short name, a namespaced name, a fully qualified name or a public host."""
        if "." not in host:
            key = ServiceKey(default_namespace, host)
            return key if key in self.authorities_by_service else None
        return self.service_by_host.get(host)


def kubernetes_names(key: ServiceKey) -> tuple[str, str, str]:
    """Return the Kubernetes DNS names of a service within its cluster."""
    short = f"{key.name}.{key.namespace}"
    return short, f"{short}.svc", f"{short}.svc.cluster.local"


def build_host_index(
    services: Iterable[GlobalService],
    public_hosts: Mapping[ServiceKey, Iterable[str]],
    subsets: Mapping[ServiceKey, frozenset[str]] | None = None,
    gateways: Iterable[Gateway] = (),
    routes: Sequence[IstioOrGatewayApiRoute] = (),
    grants: Iterable[ReferenceGrant] = (),
) -> HostIndex:
    """Build the index.

    `public_hosts` are the public hosts that each service owns; `routes` are oldest first.
    """
    documents = {document.service: document for document in services}
    memo = Memo()
    host_index = index_service_hosts(documents, public_hosts, subsets or {}, gateways, grants, memo)
    return add_unowned_hosts(host_index, [key_by_rank(routes)], memo)


def index_service_hosts(
    services: Mapping[ServiceKey, GlobalService],
    public_hosts: Mapping[ServiceKey, Iterable[str]],
    subsets: Mapping[ServiceKey, frozenset[str]],
    gateways: Iterable[Gateway],
    grants: Iterable[ReferenceGrant],
    memo: Memo,
) -> HostIndex:
    """Build the index without the hosts that no service owns."""
    names = memo.map_items(_authorities, services, public_hosts)
    keys = list(services)
    by_name = {f"{gateway.metadata.namespace}/{gateway.metadata.name}": gateway for gateway in gateways}
    return HostIndex(
        authorities_by_service=names,
        ports=memo.map_items(_ports, services),
        subsets=subsets,
        service_by_host=memo.map_items(
            _name_owner, memo.map_grouped(_authority_flags_by_name, services, names)
        ),
        internal_hosts=memo.map_items(_internal_hosts, services),
        grants=frozenset(grant for document in grants for grant in document.grants),
        non_http_ports=memo.map_items(_non_http_ports, services),
        ranked_services_by_gateway_port=memo.call(
            "", _services_by_gateway_port, keys, memo.map_items(_gateway_ports, services)
        ),
        listeners_by_gateway={
            name: memo.call(name, _gateway_accepted_hosts, gateway) for name, gateway in by_name.items()
        },
        selector_by_gateway={
            name: str(sorted(gateway.spec.selector.items()))
            for name, gateway in by_name.items()
            if gateway.spec.selector
        },
    )


def _authorities(service: GlobalService, public_hosts: Mapping[ServiceKey, Iterable[str]]) -> frozenset[str]:
    return frozenset({*service.inner_hosts, *public_hosts.get(service.service, ())})


def _internal_hosts(service: GlobalService) -> frozenset[str]:
    return frozenset(service.inner_hosts)


def _ports(service: GlobalService) -> tuple[int, ...]:
    return tuple(port.port for port in service.spec.ports)


def _non_http_ports(service: GlobalService) -> frozenset[int] | None:
    return frozenset(port.port for port in service.spec.ports if port.protocol in {"TCP", "TLS"}) or None


def _gateway_ports(service: GlobalService) -> list[int] | None:
    return [port.dedicated_gateway_port for port in service.spec.ports if port.dedicated_gateway_port] or None


def _gateway_accepted_hosts(gateway: Gateway) -> tuple[AcceptedHost, ...]:
    return tuple(gateway.accepted_hosts)


def _authority_flags_by_name(
    service: GlobalService, authorities: Mapping[ServiceKey, frozenset[str]]
) -> dict[str, bool]:
    """Map every name of a service to whether that name is one of its authorities."""
    key = service.service
    return dict.fromkeys(kubernetes_names(key), False) | dict.fromkeys(authorities[key], True)


def _name_owner(is_http_authority_by_service: Mapping[ServiceKey, bool]) -> ServiceKey:
    """Return the service that owns a name. An authority beats another service's Kubernetes DNS name."""
    return (
        max(sorted(is_http_authority_by_service), key=is_http_authority_by_service.__getitem__)
        if len(is_http_authority_by_service) > 1
        else next(iter(is_http_authority_by_service))
    )


def _services_by_gateway_port(
    service_keys_in_rank_order: Iterable[ServiceKey], gateway_ports: Mapping[ServiceKey, list[int]]
) -> dict[int, list[tuple[int, ServiceKey]]]:
    by_port: dict[int, list[tuple[int, ServiceKey]]] = {}
    if not gateway_ports:
        return by_port
    for number, key in enumerate(service_keys_in_rank_order):
        for port in gateway_ports.get(key, ()):
            by_port.setdefault(port, []).append((number, key))
    return by_port


def add_unowned_hosts(
    host_index: HostIndex, routes_by_kind: Sequence[Mapping[Rank, IstioOrGatewayApiRoute]], memo: Memo
) -> HostIndex:
    """Add the hosts that no service owns to the index. Earlier kinds in `routes_by_kind` take precedence."""
    unowned: dict[str, ServiceKey] = {}
    without_backend: set[str] = set()
    for number, routes in enumerate(routes_by_kind):
        for backend, hosts in sort_by_rank(
            memo.map_items(_unowned_hosts, routes, host_index, cache_name=number)
        ):
            for host in hosts:
                if backend is None:
                    without_backend.add(host)
                else:
                    unowned.setdefault(host, backend)
    without_backend -= unowned.keys()
    http_services = (
        [key for key in host_index.ports if _first_port_is_http(key, host_index)] if without_backend else []
    )
    if not http_services:
        return replace(host_index, backend_by_unowned_host=unowned)
    # A wildcard's rules also apply to the hosts under it, so attach those to the wildcard's service.
    wildcards = sorted((host for host in unowned if "*" in host), key=host_breadth)
    fallback = min(http_services)
    for host in sorted(without_backend):
        unowned[host] = next(
            (unowned[wildcard] for wildcard in wildcards if host_covers(wildcard, host)), fallback
        )
    return replace(
        host_index, backend_by_unowned_host=unowned, hosts_without_backend=frozenset(without_backend)
    )


def _unowned_hosts(
    document: IstioOrGatewayApiRoute, host_index: HostIndex
) -> tuple[ServiceKey | None, list[str]] | None:
    """Return the backend, which may be None, and the unowned hosts that a resource adds."""
    hosts = list(_unclaimed_hosts(document, host_index))
    backends = host_index.backends_of(document) if hosts else []
    backend = next((key for key in backends if _first_port_is_http(key, host_index)), None)
    return (backend, hosts) if hosts and (backend or not backends) else None


def _first_port_is_http(key: ServiceKey, host_index: HostIndex) -> bool:
    """Return whether a service's first port is HTTP."""
    return host_index.ports[key][0] not in host_index.non_http_ports.get(key, ())


def _unclaimed_hosts(document: IstioOrGatewayApiRoute, host_index: HostIndex) -> Iterator[str]:
    """Yield the hosts that a resource requests at its Gateways and that no service owns."""
    listeners = host_index.attached_listeners(document)
    if not listeners:
        return
    for host in hosts_of(document):
        if host != ANY_HOST and ("." not in host or _is_claimed(host, host_index)):
            continue
        for listener in listeners:
            if host_covers(listener.host_pattern, host):
                overlap = host
            elif host_covers(host, listener.host_pattern):
                overlap = listener.host_pattern
            else:
                continue
            if overlap and not _is_claimed(overlap, host_index) and host_index.admits([listener], overlap):
                yield overlap


def _is_claimed(host: str, host_index: HostIndex) -> bool:
    """Return whether a service owns a public host. A ServiceEntry owns its host for internal callers only."""
    key = host_index.service_by_host.get(host)
    return key is not None and key.name != host


def hosts_of(document: IstioOrGatewayApiRoute) -> tuple[str, ...]:
    """Return a resource's hosts. A Gateway API route without hostnames matches every host."""
    if isinstance(document, VirtualService):
        return document.spec.hosts
    return getattr(document.spec, "hostnames", ()) or (ANY_HOST,)


class _ListenerSelector(NamedTuple):
    """Selects listeners of a Gateway. An empty section or port 0 matches all of them."""

    section_name: str = ""
    port: int = 0

    def selects(self, listener: AcceptedHost) -> bool:
        return self.section_name in {"", listener.listener_name} and self.port in {0, listener.port}


def _allows_kind(listener: AcceptedHost, document: IstioOrGatewayApiRoute) -> bool:
    if not listener.route_kinds or isinstance(document, VirtualService):
        return True
    return f"{GATEWAY_GROUP}/{document.kind}" in listener.route_kinds


def named_listeners(document: IstioOrGatewayApiRoute) -> Iterator[tuple[str, _ListenerSelector]]:
    """Yield the `namespace/name` and listener selector of each Gateway that a resource names."""
    namespace = document.metadata.namespace or ""
    if isinstance(document, VirtualService):
        matches = [match.gateways for route in document.spec.http for match in route.match]
        yield from _istio_listeners(document, chain(document.spec.gateways, *matches))
        return
    for parent in document.spec.parent_refs:
        if parent.kind == "Gateway":
            listener = _ListenerSelector(parent.section_name or "", parent.port or 0)
            yield f"{parent.namespace or namespace}/{parent.name}", listener


def _istio_listeners(
    document: VirtualService, names: Iterable[str]
) -> Iterator[tuple[str, _ListenerSelector]]:
    for name in dict.fromkeys(names):
        if name != MESH:
            yield (name if "/" in name else f"{document.metadata.namespace}/{name}"), _ListenerSelector()


def gateway_names_of(document: IstioOrGatewayApiRoute) -> list[str]:
    """Return the `namespace/name` of each Gateway that a resource names, for requests or connections."""
    references = [*named_listeners(document)]
    if isinstance(document, VirtualService):
        for route in (*(document.spec.tcp or ()), *(document.spec.tls or ())):
            references += _istio_listeners(document, chain(*(match.gateways for match in route.match)))
    return list(dict.fromkeys(name for name, _ in references))


def host_covers(pattern: str, host: str) -> bool:
    """Return whether the host or wildcard `pattern` matches everything that `host` matches."""
    return pattern in {ANY_HOST, host} or (pattern.startswith("*.") and host.endswith(pattern[1:]))


def host_breadth(host: str) -> tuple[bool, int]:
    """Return a sort key that puts exact hosts first, then wildcards from longest to shortest."""
    return ("*" in host), (-len(host) if "*" in host else 0)
