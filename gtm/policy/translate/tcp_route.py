# SPDX-License-Identifier: Apache-2.0
"""Translates and checks Gateway API TCPRoutes and TLSRoutes. Pure.

A service port belongs to the oldest TCPRoute that is in the service's namespace or routes to the service.
TLSRoutes share a service by SNI name. A VirtualService with routes for the port overrides both kinds.
"""

from collections.abc import Iterator, Mapping, Sequence

from gtm.model.document import GlobalService, TCPRoute, TLSRoute
from gtm.model.document.service_fields import ServicePortPart
from gtm.model.ids import ServiceKey
from gtm.model.traffic import ConnectionRule, Destination, DestinationPort, MeshRoute
from gtm.policy.finding import Finding, Severity, finding_on, undefined_destination
from gtm.policy.index.hosts import ANY_HOST, HostIndex
from gtm.policy.translate.canaries import split_services
from gtm.policy.translate.virtual_service_tcp import (
    ServicePortKey,
    Services,
    resolve_connection_port,
    sort_by_sni_specificity,
)
from gtm.settings.validation_errors import suggest_name

TcpOrTlsRoute = TCPRoute | TLSRoute
_CLOSED = "its connections are closed"


def translate_connection_routes(
    documents: Sequence[TcpOrTlsRoute], host_index: HostIndex, services: Services
) -> dict[ServicePortKey, tuple[ConnectionRule, ...]]:
    """Return the ordered rules for each service port. `documents` must be sorted oldest first."""
    rules_by_port: dict[ServicePortKey, list[ConnectionRule]] = {}
    for document in documents:
        for port_key, rule in _rules(document, host_index, services):
            rules_by_port.setdefault(port_key, []).append(rule)
    return {port_key: sort_by_sni_specificity(rules) for port_key, rules in rules_by_port.items()}


def _rules(
    document: TcpOrTlsRoute, host_index: HostIndex, services: Services
) -> Iterator[tuple[ServicePortKey, ConnectionRule]]:
    # Internal callers and public clients share a TCP port, so only a TLSRoute can separate them.
    uses_sni = isinstance(document, TLSRoute)
    names = document.spec.hostnames if isinstance(document, TLSRoute) else ()
    internal = _internal_ports(document, services)
    public = public_ports(document, host_index, services)
    backends = [host_index.resolve_backend(document, each) for each in document.spec.rules[0].backend_refs]
    mesh_route = MeshRoute(document.key, frozenset(split_services(backends)))
    for key, port in dict.fromkeys([*internal, *public]):
        service_port = next(candidate for candidate in services[key].spec.ports if candidate.port == port)
        yield (
            (key, port),
            ConnectionRule(
                destinations=_destinations(document, service_port, host_index, services),
                server_names=names,
                on_egress_listener=not uses_sni or (key, port) in internal,
                on_public_listener=not uses_sni or (key, port) in public,
                mesh_route=None if (key, port) in public else mesh_route,
            ),
        )


def _internal_ports(document: TcpOrTlsRoute, services: Services) -> list[ServicePortKey]:
    """Return the service ports at which a route applies to internal callers."""
    protocol = "TLS" if isinstance(document, TLSRoute) else "TCP"
    namespace = document.metadata.namespace or ""
    ports: list[ServicePortKey] = []
    for parent in document.spec.parent_refs:
        if parent.kind == "Gateway":
            continue
        key = ServiceKey(parent.namespace or namespace, parent.name)
        if key in services and key.namespace == namespace:
            ports += [
                (key, port.port)
                for port in services[key].spec.ports
                if port.protocol == protocol and parent.port in {None, port.port}
            ]
    return ports


def public_ports(document: TcpOrTlsRoute, host_index: HostIndex, services: Services) -> list[ServicePortKey]:
    """Return the service ports that a route's Gateways expose, matched by port number or host name."""
    listeners = host_index.attached_listeners(document)
    ports: list[ServicePortKey] = []
    if isinstance(document, TLSRoute):
        if not listeners:
            return ports
        for name in document.spec.hostnames or (ANY_HOST,):
            for key, hosts in host_index.match_hosts(document, name).items():
                reaching = [listener for listener in listeners if listener.reaches(key)]
                if any(host_index.admits(reaching, host) for host in hosts):
                    ports += [(key, port.port) for port in services[key].spec.ports if port.protocol == "TLS"]
        return ports
    all_ports = {listener.port for listener in listeners}
    backends = host_index.backends_of(document)
    # A missing Gateway has no known port, so use the port of the first backend.
    assumed_backends = backends[:1] if 0 in all_ports else []
    guessed = {port.dedicated_gateway_port for key in assumed_backends for port in services[key].spec.ports}
    candidates = {
        candidate
        for number in all_ports | guessed
        for candidate in host_index.ranked_services_by_gateway_port.get(number, ())
    }
    for _, key in sorted(candidates):
        # Without this check, anyone who can create a Gateway could capture any service's connections.
        if key.namespace != document.metadata.namespace and key not in backends:
            continue
        listener_ports = {listener.port for listener in listeners if listener.reaches(key)}
        is_assumed = 0 in listener_ports and key in assumed_backends
        ports += [
            (key, port.port)
            for port in services[key].spec.ports
            if port.dedicated_gateway_port and (port.dedicated_gateway_port in listener_ports or is_assumed)
        ]
    return ports


def _destinations(
    document: TcpOrTlsRoute, port: ServicePortPart, host_index: HostIndex, services: Services
) -> tuple[Destination, ...]:
    destinations = []
    for backend in document.spec.rules[0].backend_refs:
        resolved = resolve_connection_port(
            host_index.resolve_backend(document, backend), backend.port, port, host_index, services
        )
        if backend.weight:
            service = resolved[0] if resolved else None
            destinations.append(
                Destination(
                    service=service,
                    port=DestinationPort(resolved[1] if resolved else 0),
                    weight=backend.weight,
                )
            )
    return tuple(destinations) or (Destination(service=None),)


def check_tcp_and_tls_routes(
    documents: Sequence[TcpOrTlsRoute],
    host_index: HostIndex,
    services: Mapping[ServiceKey, GlobalService],
    virtual_service_ports: Mapping[ServicePortKey, object],
) -> Iterator[Finding]:
    """Report unused or conflicting routes and invalid backends.

    VirtualServices own the ports in `virtual_service_ports`.
    """
    owners: dict[ServicePortKey, TcpOrTlsRoute] = {}
    for document in documents:
        port_keys = [port_key for port_key, _ in _rules(document, host_index, services)]
        if not port_keys:
            yield _unattached_finding(document, host_index)
        for port_key in port_keys:
            owner = owners.setdefault(port_key, document)
            if port_key in virtual_service_ports:
                message = f"a VirtualService already routes the connections of {port_key[0]}"
                yield finding_on(
                    Severity.ERROR, document, "spec.parentRefs", message, "use only one of the two kinds"
                )
            elif owner is not document and isinstance(document, TCPRoute):
                message = f"the older {owner.key} already routes the connections of {port_key[0]}"
                yield finding_on(Severity.ERROR, document, "spec.parentRefs", message, "merge them into one")
        for index, backend in enumerate(document.spec.rules[0].backend_refs):
            path = f"spec.rules[0].backendRefs[{index}]"
            key = host_index.backend_key(document, backend)
            if not backend.has_known_kind:
                message = f"gateways can't route to a {backend.kind}: {_CLOSED}"
                yield undefined_destination(document, f"{path}.kind", message, "use kind: Service")
            elif key not in services:
                hint = suggest_name(backend.name, sorted({service.name for service in services}))
                yield undefined_destination(document, path, f"{key} names no GlobalService: {_CLOSED}", hint)
            elif not host_index.may_refer(document, key):
                message = f"no ReferenceGrant allows a reference to {key}: {_CLOSED}"
                yield finding_on(Severity.WARNING, document, path, message, f"add one in {key.namespace}")
            elif all(port.protocol not in {"TCP", "TLS"} for port in services[key].spec.ports):
                message = f"{key} has no port with protocol TCP or TLS: {_CLOSED}"
                yield finding_on(Severity.WARNING, document, path, message, "use an HTTPRoute")


def _unattached_finding(document: TcpOrTlsRoute, host_index: HostIndex) -> Finding:
    """Explain why a route attaches to no service port."""
    if isinstance(document, TLSRoute):
        message = "no GlobalService with protocol TLS has these hosts, so the route is ignored"
        return finding_on(
            Severity.WARNING, document, "spec.hostnames", message, "add them to the service's hosts"
        )
    ports = ", ".join(
        str(listener.port) for listener in host_index.attached_listeners(document) if listener.port
    )
    if not ports:
        message = "names no GlobalService with protocol TCP and no existing listener, so the route is ignored"
        return finding_on(Severity.WARNING, document, "spec.parentRefs", message)
    message = f"no GlobalService in this namespace has gateway port {ports}, so the route is ignored"
    hint = f"set gatewayPort: {ports} on the backend's port"
    return finding_on(Severity.WARNING, document, "spec.parentRefs", message, hint)
