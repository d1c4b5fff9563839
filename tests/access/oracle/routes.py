# SPDX-License-Identifier: Apache-2.0
"""Which rule of a route a call follows, and which rules release a canary."""

from tests.access.model import CANARY_HEADER, Application, Call, Destination, Route, RouteRule, Service


def is_published(application: Application, service: Service, number: int) -> bool:
    """A service with hosts publishes its first port, marked ports, and ports that a Gateway's route names."""
    named = {
        (destination.service, destination.port)
        for route in application.routes
        if "public" in route.gateways
        for rule in route.rules
        for destination in rule.destinations
    }
    marked = {port.number for port in service.ports if port.marked}
    return service.has_hosts and (number in {service.ports[0].number, *marked} or (service, number) in named)


def followed_rule(
    application: Application, call: Call, path: str, *, is_external: bool
) -> tuple[Route, RouteRule | None]:
    """Return the route and its first rule that matches. Without rules, a call goes to the service itself."""
    for route in application.routes:
        if (route.service, route.protocol) != (call.service, call.port.protocol):
            continue
        if route.unowned_host not in {"", call.host}:
            continue
        if not is_external:
            rules = route.rules if "mesh" in route.gateways or not route.gateways else ()
        elif "public" in route.gateways:
            rules = route.rules
        elif route.gateways and route.protocol == "HTTP":
            rules = ()
        else:
            rules = tuple(rule for rule in route.rules if _is_safe_to_follow(application, route, rule))
        if rules:
            return route, next((rule for rule in rules if _matches(route, rule, call, path)), None)
    rule = RouteRule((Destination(call.service, call.port.number),))
    return Route("VirtualService", call.service, call.port.protocol, (), (rule,)), rule


def splits(route: Route) -> list[RouteRule]:
    """Return the rules that have several destinations, at any weights, all in the service's namespace."""
    return [
        rule
        for rule in route.rules
        if len(rule.destinations) > 1
        and {each.service.namespace for each in rule.destinations} == {route.service.namespace}
    ]


def split_of(route: Route, rule: RouteRule) -> RouteRule | None:
    """Return the rule itself if it is a split, or else the split whose header route it is."""
    if rule in splits(route):
        return rule
    for split in splits(route):
        has_same_services = services_of(rule) <= services_of(split)
        if has_same_services and rule.needs_header != split.needs_header and not rule.prefix:
            return split
    return None


def services_of(rule: RouteRule) -> set[Service]:
    return {each.service for each in rule.destinations}


def _is_safe_to_follow(application: Application, route: Route, rule: RouteRule) -> bool:
    """Whether external clients follow a rule that names no Gateway. A weight of 0 takes them nowhere."""
    is_canary = split_of(route, rule) is not None
    return all(
        is_published(application, each.service, each.port) if each.service.has_hosts else is_canary
        for each in rule.destinations
        if each.weight
    )


def _matches(route: Route, rule: RouteRule, call: Call, path: str) -> bool:
    """A route reads a request as it is spelled. Gateway API compares whole segments, and Istio characters."""
    if rule.needs_header and CANARY_HEADER not in {(name.lower(), value) for name, value in call.headers}:
        return False
    path, prefix = path.partition("?")[0], rule.prefix
    return f"{path}/".startswith(f"{prefix}/") if route.kind == "HTTPRoute" else path.startswith(prefix)
