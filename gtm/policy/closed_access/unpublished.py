# SPDX-License-Identifier: Apache-2.0
"""Finds the private ports of public services, and the routes that external clients skip."""

from collections.abc import Iterator

from gtm.model.document import GlobalService
from gtm.model.document.global_service import PUBLIC_PORTS
from gtm.model.ids import DocumentKey, ServiceKey
from gtm.model.traffic import ConnectionRule, HttpRoutingRule
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.index.port_owners import listeners_with_shadowed_sni
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.public_routes import private_targets, share_public_port
from gtm.policy.translate.service_routes import TranslatedRoutes


def find_private_ports(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the further ports of public services, unless the annotation says which of them are public."""
    services = [
        service
        for service in resources.proxied
        if service.spec.hosts and len(service.spec.ports) > 1 and service.marked_public_ports is None
    ]
    public_ports = translate_all_routes(resources).public_ports if services else {}
    for service in services:
        public = public_ports.get(service.service)
        private = [
            port
            for port in service.spec.ports
            if public and port.port not in public
            if port.protocol != "TLS" or "public" not in listeners_with_shadowed_sni(service, port)
        ]
        if private:
            numbers = [str(port.port) for port in private]
            message = (
                f"external clients cannot reach {'ports' if numbers[1:] else 'port'} {', '.join(numbers)}, "
                "because only a service's first port is public by default"
            )
            if any(port.protocol == "TCP" for port in private):
                message += ". A load balancer that forwards a private TCP port still exposes it"
            yield ClosedAccess(
                cause="private-port",
                resource=service,
                field_path="spec.ports",
                message=message,
                fix=f'list the public ports in an annotation, as in {PUBLIC_PORTS}: "{",".join(numbers)}"',
                services=(service.service,),
            )


def find_private_routes(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Find the routes that name no Gateway, and that external clients skip for a private destination."""
    documents = {route.key: route for route in (*resources.virtual_services, *resources.connection_routes)}
    if not documents:
        return
    routes = translate_all_routes(resources)
    skipped: dict[tuple[DocumentKey, str, bool], tuple[set[ServiceKey], set[str]]] = {}
    for service in resources.proxied:
        for rule, port_id, is_shared in _public_rules(service, routes):
            for key, number in private_targets(rule, service.service, port_id, routes.public_ports):
                assert rule.mesh_route is not None
                name = f"rule {rule.name}" if isinstance(rule, HttpRoutingRule) else "a rule"
                called, targets = skipped.setdefault(
                    (rule.mesh_route.resource, name, is_shared), (set(), set())
                )
                called.add(service.service)
                targets.add(f"port {number} of {key}" if key in routes.public_ports else str(key))
    for (resource, name, is_shared), (called, targets) in skipped.items():
        is_istio = resource.kind == "VirtualService"
        publish = "list `mesh` and a Gateway in `gateways`" if is_istio else "add a Gateway to `parentRefs`"
        yield ClosedAccess(
            cause="private-route",
            resource=documents[resource],
            field_path="spec.gateways" if is_istio else "spec.parentRefs",
            message=f"external clients of {', '.join(map(str, sorted(called)))} skip {name}, because it "
            f"names no Gateway and routes to a private destination: {', '.join(sorted(targets))}"
            + (". Internal callers that share the public TCP port skip it too" if is_shared else ""),
            fix=f"to publish the route, {publish}; to keep it private, "
            + (
                "remove the rule and call its destination directly" if is_shared else "set `gateways: [mesh]`"
            ),
            services=tuple(sorted(called)),
        )


def _public_rules(
    service: GlobalService, routes: TranslatedRoutes
) -> Iterator[tuple[HttpRoutingRule | ConnectionRule, int, bool]]:
    """Yield the rules for external clients, each with the port's ID and whether it is a shared TCP port."""
    key = service.service
    public = routes.public_ports.get(key, frozenset())
    attached = set(routes.lacks_backend_by_attached_host.get(key, ()))
    for index, port in enumerate(service.spec.ports):
        is_public = port.port in public
        if not port.is_http:
            rules = share_public_port(routes.tcp_routes.get((key, port.port), ()), port) if is_public else ()
            yield from ((rule, 0, port.protocol == "TCP") for rule in rules if rule.on_public_listener)
            continue
        hosts = {*(service.spec.hosts if is_public else ()), *(() if index else attached)}
        for group in routes.http_routes.get(key, ()):
            for rule in group.rules if hosts & group.hosts else ():
                if any(match.on_public_listener for match in rule.matches):
                    hosts -= group.hosts  # The first group with rules for a host serves it.
                    yield rule, port.port if index else 0, False
