# SPDX-License-Identifier: Apache-2.0
"""Finds routes that break or bypass their destination's security policies or rate limits. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache

from gtm.model.caller_checks import for_egress
from gtm.model.document import (
    AuthorizationPolicy,
    GlobalService,
    PeerAuthentication,
    RequestAuthentication,
    VirtualService,
    WasmPlugin,
)
from gtm.model.document.gateway_api.http_route import FilterPart
from gtm.model.document.istio.http_route_fields import HeaderOperationsPart
from gtm.model.ids import ServiceKey
from gtm.model.security import ServiceSecurity
from gtm.model.workload_identity import WorkloadTrust
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.hosts import HostIndex
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.http_route import HttpOrGrpcRoute, route_attachments
from gtm.policy.translate.peer_authentication import is_strict
from gtm.policy.translate.virtual_service import matched_services

_RouteDestination = tuple[str, frozenset[str], ServiceKey | None]
"""The field path, the request headers that are removed or replaced, and the destination service."""
_RouteMirror = tuple[str, ServiceKey | None, tuple[ServiceKey, ...]]
"""The field path, the mirror service, and the route's destination services."""


def check_policy_bypasses(
    documents: Iterable[VirtualService | HttpOrGrpcRoute],
    host_index: HostIndex,
    services: Mapping[ServiceKey, GlobalService],
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
    trust: WorkloadTrust | None = None,
    peer_authentications: Sequence[PeerAuthentication] = (),
    plugins: Sequence[WasmPlugin] = (),
) -> Iterator[Finding]:
    """Report removed JWT headers, mirrors that policies suppress, and routes that bypass rate limits."""
    documents = tuple(documents)
    yield from _check_rate_limit_bypasses(documents, host_index, services)
    policy_index = by_target(policies)
    jwt_index = by_target(request_authentications)
    peer_index = by_target(peer_authentications)
    yield from _check_plugin_mirrors(documents, host_index, services, plugins)

    @cache
    def security_for(key: ServiceKey | None) -> ServiceSecurity:
        service = services.get(key) if key is not None else None
        if service is None:
            return ServiceSecurity()
        strict = is_strict(service, service.spec.ports[0].port, peer_index.of(service))
        return replace(
            security_of(service, policy_index.of(service), jwt_index.of(service)), strict_mtls=strict
        )

    if not (policies or request_authentications or peer_authentications):
        return
    for document in documents:
        for path, replaced_headers, key in _destinations(document, host_index):
            if (
                replaced_headers
                and request_authentications
                and security_for(key).without_token_headers(replaced_headers) != security_for(key)
            ):
                names = sorted(
                    replaced_headers
                    & {name for issuer in security_for(key).jwt_issuers for name in issuer.header_names}
                )
                message = f"removes {', '.join(names)}, which the policies of {key} need to identify callers"
                hint = "all requests are denied; set forwardOriginalToken: false instead of removing it"
                yield finding_on(Severity.WARNING, document, path, message, hint)
        for path, key, destinations in _mirrors(document, host_index):
            public = any(
                destination in services and services[destination].spec.hosts for destination in destinations
            )
            if affected := _unmirrored_requests(
                document,
                security_for(key),
                [security_for(destination) for destination in destinations],
                trust,
                has_public_hosts=public,
            ):
                message = f"{affected} aren't mirrored to {key}, because it has different policies"
                yield finding_on(
                    Severity.WARNING, document, path, message, "apply the same policies to both services"
                )


def _unmirrored_requests(
    document: VirtualService | HttpOrGrpcRoute,
    mirror_security: ServiceSecurity,
    destination_securities: Sequence[ServiceSecurity],
    trust: WorkloadTrust | None = None,
    *,
    has_public_hosts: bool,
) -> str:
    """Describe the requests that aren't mirrored to a service with `mirror_security`, or return ''."""
    if not all(
        for_egress(mirror_security, trust).admits_all_of(for_egress(destination, trust))
        for destination in destination_securities
    ):
        return "requests"
    is_internal = isinstance(document, VirtualService) and document.spec.gateways == ("mesh",)
    if (
        has_public_hosts
        and not is_internal
        and not all(map(mirror_security.admits_all_of, destination_securities))
    ):
        return "clients' requests"
    return ""


def _check_plugin_mirrors(
    documents: Iterable[VirtualService | HttpOrGrpcRoute],
    host_index: HostIndex,
    services: Mapping[ServiceKey, GlobalService],
    plugins: Sequence[WasmPlugin],
) -> Iterator[Finding]:
    """Report the mirrors that gateways remove, because they would bypass a fail-closed WasmPlugin."""
    plugin_index = by_target([plugin for plugin in plugins if plugin.spec.fail_strategy != "FAIL_OPEN"])
    if not plugins:
        return
    for document in documents:
        for path, key, destinations in _mirrors(document, host_index):
            if key is None or key not in services:
                continue
            for plugin in plugin_index.of(services[key]):
                if any(
                    plugin not in plugin_index.of(services[destination])
                    for destination in destinations
                    if destination in services
                ):
                    message = f"requests aren't mirrored to {key}, because they would bypass {plugin.key}"
                    hint = "select both services in the plugin"
                    yield finding_on(Severity.WARNING, document, path, message, hint)


def _check_rate_limit_bypasses(
    documents: Iterable[VirtualService | HttpOrGrpcRoute],
    host_index: HostIndex,
    services: Mapping[ServiceKey, GlobalService],
) -> Iterator[Finding]:
    """Report routes from one service's hosts to another service, whose rate limits don't apply there."""
    limited = {key for key, service in services.items() if _limits_at_first_gateway(service)}
    if not limited:
        return
    for document in documents:
        if isinstance(document, VirtualService):
            path, owners = "spec.http", set(matched_services(document, host_index))
        else:
            path, owners = "spec.rules", {key for key, _, _ in route_attachments(document, host_index)}
        if not owners:
            continue
        for key in host_index.backends_of(document):
            if key in limited and key not in owners:
                owner = min(owners)
                message = f"the rateLimits of {key} don't apply to requests routed from the hosts of {owner}"
                hint = f"also add them to GlobalService/{owner}"
                yield finding_on(Severity.WARNING, document, path, message, hint)


def _limits_at_first_gateway(service: GlobalService) -> bool:
    limits = service.spec.rate_limits
    return limits is not None and set(limits.sides) != {"ingress"}


def _destinations(
    document: VirtualService | HttpOrGrpcRoute, host_index: HostIndex
) -> Iterator[_RouteDestination]:
    if isinstance(document, VirtualService):
        for index, route in enumerate(document.spec.http):
            replaced = _replaced_headers(route.headers.request)
            for number, target in enumerate(route.route):
                path = f"spec.http[{index}]" if replaced else f"spec.http[{index}].route[{number}]"
                key = host_index.find(target.destination.host, document.metadata.namespace or "")
                yield f"{path}.headers.request", replaced | _replaced_headers(target.headers.request), key
        return
    for index, rule in enumerate(document.spec.rules):
        replaced = _headers_replaced_by_filters(rule.filters)
        for number, backend in enumerate(rule.backend_refs):
            path = f"spec.rules[{index}]" if replaced else f"spec.rules[{index}].backendRefs[{number}]"
            yield (
                f"{path}.filters",
                replaced | _headers_replaced_by_filters(backend.filters),
                host_index.backend_key(document, backend),
            )


def _mirrors(document: VirtualService | HttpOrGrpcRoute, host_index: HostIndex) -> Iterator[_RouteMirror]:
    if isinstance(document, VirtualService):
        namespace = document.metadata.namespace or ""
        for index, route in enumerate(document.spec.http):
            keys = (host_index.find(target.destination.host, namespace) for target in route.route)
            destinations = tuple(key for key in keys if key is not None)
            mirrors = [("mirror", route.mirror)] if route.mirror else []
            mirrors += [
                (f"mirrors[{number}]", entry.destination) for number, entry in enumerate(route.mirrors)
            ]
            for field, mirror in mirrors:
                yield f"spec.http[{index}].{field}", host_index.find(mirror.host, namespace), destinations
        return
    for index, rule in enumerate(document.spec.rules):
        destinations = tuple(host_index.backend_key(document, backend) for backend in rule.backend_refs)
        for route_filter in rule.filters:
            if route_filter.request_mirror is not None:
                mirror_key = host_index.backend_key(document, route_filter.request_mirror.backend_ref)
                yield f"spec.rules[{index}].filters", mirror_key, destinations


def _replaced_headers(change: HeaderOperationsPart) -> frozenset[str]:
    return frozenset((*change.remove, *change.set))


def _headers_replaced_by_filters(filters: Iterable[FilterPart]) -> frozenset[str]:
    changes = [
        route_filter.request_header_modifier
        for route_filter in filters
        if route_filter.request_header_modifier is not None
    ]
    return frozenset(
        name
        for change in changes
        for name in (*change.remove, *(header.name.lower() for header in change.set))
    )
