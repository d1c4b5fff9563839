# SPDX-License-Identifier: Apache-2.0
"""Checks HTTPRoutes and GRPCRoutes for unknown parents, hosts and backends, and for shadowed rules. Pure.

gtm.policy.translate.http_route translates the routes.
"""

from collections.abc import Iterator, Sequence

from gtm.model.document import VirtualService
from gtm.model.document.gateway_api.http_route import BackendRefPart, HttpRouteRulePart, ParentRefPart
from gtm.model.ids import ServiceKey
from gtm.policy.analysis.shadowed_matches import MatchIndex
from gtm.policy.finding import Finding, Severity, finding_on, undefined_destination
from gtm.policy.index.hosts import NO_BACKEND_MESSAGE, HostIndex
from gtm.policy.translate.http_route import (
    HttpOrGrpcRoute,
    RouteListenerScope,
    precedence,
    route_attachments,
    translate_route,
)
from gtm.policy.translate.virtual_service_owners import VirtualServiceHostOwners
from gtm.settings.validation_errors import suggest_name

_RouteRuleMatchIndexes = tuple[int, int, int]
"""The indexes of a route, a rule in that route, and a match in that rule."""


def check_http_routes(
    documents: Sequence[HttpOrGrpcRoute], host_index: HostIndex, owners: VirtualServiceHostOwners
) -> Iterator[Finding]:
    """Report likely mistakes in routes. `owners` says which hosts belong to VirtualServices."""
    yield from _check_shadowed_rules(documents, host_index, owners)
    for document in documents:
        yield from _check_parents_and_hosts(document, host_index)
        owners_by_host = {
            host: owner
            for _, host, scope in route_attachments(document, host_index)
            if (owner := _owner(owners, host, scope)) is not None
        }
        if lost_hosts := sorted(owners_by_host):
            message = (
                f"{owners_by_host[lost_hosts[0]].key} already routes {', '.join(lost_hosts[:5])}, "
                "so this route is ignored there"
            )
            yield finding_on(Severity.ERROR, document, "spec", message, "use only one of the two kinds")
        for index, rule in enumerate(document.spec.rules):
            path = f"spec.rules[{index}]"
            if isinstance(rule, HttpRouteRulePart) and any(
                match.method == "CONNECT" for match in rule.matches
            ):
                message = "gateways don't accept CONNECT requests, so this never matches"
                yield finding_on(Severity.WARNING, document, f"{path}.matches", message)
            session = rule.session_persistence
            if session is not None and session.absolute_timeout and not session.is_permanent:
                field_path = f"{path}.sessionPersistence.absoluteTimeout"
                message = "is ignored, because gateways don't track sessions"
                yield finding_on(
                    Severity.WARNING,
                    document,
                    field_path,
                    message,
                    "use a cookie with lifetimeType: Permanent",
                )
            if session is not None:
                message = "keeps a session in one cluster, but not on one endpoint"
                hint = "for endpoint affinity, add consistentHash to a DestinationRule"
                yield finding_on(Severity.INFO, document, f"{path}.sessionPersistence", message, hint)
            if session is not None and sum(backend.weight > 0 for backend in rule.backend_refs) > 1:
                message = "does not keep a session on one backend: the weights apply to every request"
                hint = "give each backend its own rule, and select it with a header or cookie match"
                yield finding_on(Severity.WARNING, document, f"{path}.sessionPersistence", message, hint)
            for number, backend in enumerate(rule.backend_refs):
                field_path = f"{path}.backendRefs[{number}]"
                yield from _check_backend(document, backend, field_path, host_index)
            for number, route_filter in enumerate(rule.filters):
                mirror = route_filter.request_mirror
                field_path = f"{path}.filters[{number}].requestMirror.backendRef"
                if mirror is not None:
                    yield from _check_backend(
                        document, mirror.backend_ref, field_path, host_index, is_mirror=True
                    )


def _check_shadowed_rules(
    documents: Sequence[HttpOrGrpcRoute], host_index: HostIndex, owners: VirtualServiceHostOwners
) -> Iterator[Finding]:
    """Report rules that are shadowed, for every host, by rules with higher Gateway API precedence."""
    scopes_by_host: dict[str, dict[int, RouteListenerScope]] = {}
    for number, document in enumerate(documents):
        for _, host, scope in route_attachments(document, host_index):
            if _owner(owners, host, scope) is None:
                scopes_by_host.setdefault(host, {})[number] = scope
    reachable: set[_RouteRuleMatchIndexes] = set()
    shadowed: dict[_RouteRuleMatchIndexes, str] = {}
    for group in dict.fromkeys(tuple(scopes.items()) for scopes in scopes_by_host.values()):
        rules = []
        for number, scope in group:
            for index, single_rule_route in enumerate(_single_rule_routes(documents[number])):
                for match, rule in enumerate(translate_route(single_rule_route, scope, host_index)):
                    rules.append((scope.host_breadth, rule, (number, index, match)))
        seen = MatchIndex()
        for _, rule, position in sorted(rules, key=lambda entry: (entry[0], precedence(entry[1]))):
            earlier = seen.covers(rule.matches[0])
            if earlier:
                shadowed.setdefault(position, earlier)
            else:
                reachable.add(position)
                seen.add(rule.matches[0], f"{documents[position[0]].key} spec.rules[{position[1]}]")
    for position, earlier in shadowed.items():
        if position not in reachable:
            message = f"never matches: shadowed by {earlier}"
            path = f"spec.rules[{position[1]}]"
            yield finding_on(Severity.WARNING, documents[position[0]], path, message, "remove one of them")


def _single_rule_routes(document: HttpOrGrpcRoute) -> Iterator[HttpOrGrpcRoute]:
    """Yield one copy of the route for each of its rules."""
    for rule in document.spec.rules:
        yield document.model_copy(update={"spec": document.spec.model_copy(update={"rules": (rule,)})})


def _check_parents_and_hosts(document: HttpOrGrpcRoute, host_index: HostIndex) -> Iterator[Finding]:
    spec = document.spec
    namespace = document.metadata.namespace or ""
    if not spec.parent_refs:
        yield finding_on(Severity.WARNING, document, "spec.parentRefs", "is empty, so the route is ignored")
    for index, parent in enumerate(spec.parent_refs):
        path = f"spec.parentRefs[{index}]"
        key = ServiceKey(parent.namespace or namespace, parent.name)
        if parent.kind == "Gateway":
            if str(key) in host_index.listeners_by_gateway and not host_index.attached_listeners(
                _with_only_parent(document, parent)
            ):
                message = f"Gateway {key} has no matching listener that allows this route, so it is ignored"
                yield finding_on(Severity.WARNING, document, path, message)
        elif key in host_index.authorities_by_service and key.namespace != namespace:
            message = f"is ignored: it applies only to callers in {namespace}, which gateways can't identify"
            hint = f"move the route to namespace {key.namespace}"
            yield finding_on(Severity.WARNING, document, path, message, hint)
        elif key not in host_index.authorities_by_service:
            message = f"{key} names no GlobalService"
            hint = _unknown_service_hint(parent.name, host_index)
            yield finding_on(Severity.WARNING, document, path, message, hint)
        elif parent.port and parent.port not in host_index.ports[key]:
            message = f"{parent.port} is not a port of {key}"
            yield finding_on(Severity.WARNING, document, f"{path}.port", message)
    if host_index.is_catch_all_without_backend(document):
        hint = "list the hosts explicitly"
        yield finding_on(Severity.INFO, document, "spec.hostnames", NO_BACKEND_MESSAGE, hint)
    for index, name in enumerate(spec.hostnames):
        path = f"spec.hostnames[{index}]"
        if not host_index.match_hosts(document, name):
            message = f"{name} is not a host of any GlobalService, so it is ignored"
            yield finding_on(Severity.WARNING, document, path, message)
        elif name in host_index.backend_by_unowned_host:
            message = f"{name} belongs to no GlobalService: gateways serve it, but DNS doesn't answer for it"
            hint = f"add it to the hosts of {host_index.backend_by_unowned_host[name]}"
            yield finding_on(Severity.INFO, document, path, message, hint)


def _with_only_parent(document: HttpOrGrpcRoute, parent: ParentRefPart) -> HttpOrGrpcRoute:
    """Return a copy of the route that has only this parent."""
    return document.model_copy(update={"spec": document.spec.model_copy(update={"parent_refs": (parent,)})})


def _check_backend(
    document: HttpOrGrpcRoute,
    backend: BackendRefPart,
    field_path: str,
    host_index: HostIndex,
    *,
    is_mirror: bool = False,
) -> Iterator[Finding]:
    failure = "its calls get UNAVAILABLE" if document.kind == "GRPCRoute" else "its requests get a 500"
    effect = "no requests are mirrored" if is_mirror else failure
    key = host_index.backend_key(document, backend)
    if not backend.has_known_kind:
        message = f"gateways can't route to a {backend.kind}: {effect}"
        yield undefined_destination(
            document, f"{field_path}.kind", message, "use kind: Service", is_mirror=is_mirror
        )
    elif key not in host_index.authorities_by_service:
        message = f"{key} names no GlobalService: {effect}"
        yield undefined_destination(
            document,
            field_path,
            message,
            _unknown_service_hint(backend.name, host_index),
            is_mirror=is_mirror,
        )
    elif not host_index.may_refer(document, key):
        message = f"no ReferenceGrant allows a reference to {key}: {effect}"
        yield finding_on(Severity.WARNING, document, field_path, message, f"add one in {key.namespace}")
    elif backend.port is not None and backend.port not in host_index.ports[key]:
        message = f"{backend.port} is not a port of {key}, so its first port is used"
        yield finding_on(Severity.WARNING, document, f"{field_path}.port", message)


def _unknown_service_hint(unknown_service: str, host_index: HostIndex) -> str:
    service_names = sorted({key.name for key in host_index.authorities_by_service})
    return suggest_name(unknown_service, service_names) if service_names else "create the GlobalService"


def _owner(owners: VirtualServiceHostOwners, host: str, scope: RouteListenerScope) -> VirtualService | None:
    return owners.owner(
        host, for_internal_callers=scope.for_internal_callers, route_host_breadth=scope.host_breadth
    )
