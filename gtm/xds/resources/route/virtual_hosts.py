# SPDX-License-Identifier: Apache-2.0
"""Builds route configurations, with one virtual host for each service.

Ingress virtual hosts route only to local endpoints, unless gtm.xds.resources.route.forwarding extends them.
Cluster weights and priorities are in the load assignment, not in routes. gtm.xds.resources.http_filters.table
adds the settings of HTTP filters.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2

from gtm.model.ids import ClusterName
from gtm.model.rate_limit import ServiceRateLimits
from gtm.model.security import ServiceSecurity
from gtm.model.telemetry import ServiceTelemetry
from gtm.model.traffic import (
    Destination,
    DestinationPort,
    HeaderOrQueryMatch,
    HttpRoutingRule,
    Match,
    TextMatch,
)
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resource import ROUTE, Resource, resource_from_bytes
from gtm.xds.resources import multi_port, names, session_persistence, wildcard_hosts
from gtm.xds.resources.cluster.clusters import local_cluster_name
from gtm.xds.resources.http_filters import peer_rbac, table
from gtm.xds.resources.http_filters.feature import HostContext, RouteHook
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener.local_replies import MARKERS
from gtm.xds.resources.names import (
    CALLER_HEADER,
    CLIENTS_HEADER,
    CLUSTER_HEADER,
    SERVICE_HEADER,
    SOURCE_HEADER,
    SUBSET_HEADER,
    ListenerName,
)
from gtm.xds.resources.proto import as_field, boolean
from gtm.xds.resources.route import error_routes, loops, retry_policy, route_actions, skipped_rules
from gtm.xds.resources.route.canary_marks import mark_origins
from gtm.xds.resources.route.domain_matchers import AuthorityMatchers, select_domains
from gtm.xds.resources.route.restricted_hosts import restrict_clients

_HOSTS_FIELD = route_pb2.RouteConfiguration.VIRTUAL_HOSTS_FIELD_NUMBER
_FORBIDDEN, _NOT_FOUND = 403, 404
_MISDIRECTED = 421
_DEFAULT_RULE = HttpRoutingRule(name="")
"""The default rule, which routes every request to the service itself."""

_Append = base_pb2.HeaderValueOption


def clusters_of(host: route_components_pb2.VirtualHost) -> list[str]:
    """Return the sorted, unique names of the Envoy clusters that a virtual host routes or mirrors to."""
    clusters = set()
    # Slicing makes a list. Iterating over a protobuf container ends with an exception, which is slow.
    for route in host.routes[:]:
        action = route.route
        if name := action.cluster:
            clusters.add(name)
        elif action.HasField("weighted_clusters"):
            clusters.update(weighted.name for weighted in action.weighted_clusters.clusters)
        if mirrors := action.request_mirror_policies:
            clusters.update(mirror.cluster for mirror in mirrors)
    return sorted(clusters - {""})


@dataclass(frozen=True, slots=True, kw_only=True)
class VirtualHosts:
    """A service's virtual hosts, which are the same in every cluster.

    Each is a serialised RouteConfiguration with no other fields. `public_route_config_fragment` is empty
    without public hosts. `attached_route_config_fragment` has a virtual host for each unowned host whose
    rules are attached to this service.
    """

    egress_route_config_fragment: bytes
    public_route_config_fragment: bytes
    ingress_route_config_fragment: bytes
    attached_route_config_fragment: bytes = b""
    rollout_percents: tuple[tuple[str, int], ...] = ()
    """The subsets between which a rollout splits the service's own requests, with their percentages."""


def build_virtual_hosts(service: Service) -> VirtualHosts:
    """Build a service's virtual hosts for the egress, public and ingress listeners.

    Routes for additional ports come first and match the port in the authority. The ingress listener matches
    the subset header instead, except for plaintext callers. All other requests go to the first port.
    """
    first_port, *additional_ports = service.ports
    hosts = _hosts_for_port(service, first_port)
    for port in reversed(additional_ports):
        by_authority = route_actions.authority_matcher(f"[^:]+:{port.number}")
        by_header = multi_port.port_header_matcher(port.number, accepts_plaintext=service.accepts_plaintext)
        port_hosts = _hosts_for_port(service, port)
        if not port.is_public:
            port_hosts[ListenerName.PUBLIC] = _private_port_host()
        for listener, port_host in port_hosts.items():
            matcher = by_header if listener is ListenerName.INGRESS else by_authority
            multi_port.prepend_port_routes(
                hosts[listener], port_host, matcher, is_first_port_non_http=first_port.protocol != "http"
            )
    for host in hosts.values():
        session_persistence.add_pinned_routes(host, service.session_persistence.clusters)
    attached = [_attached_virtual_host(service, domain) for domain in _attached_domains(service)]
    for host in (hosts[ListenerName.PUBLIC], *attached):
        restrict_clients(host, service.hosts.restrictions)
    return VirtualHosts(
        egress_route_config_fragment=serialise_host(hosts[ListenerName.EGRESS]),
        public_route_config_fragment=serialise_host(hosts[ListenerName.PUBLIC])
        if service.hosts.public
        else b"",
        ingress_route_config_fragment=serialise_host(hosts[ListenerName.INGRESS]),
        attached_route_config_fragment=b"".join(map(serialise_host, attached)),
    )


def _private_port_host() -> route_components_pb2.VirtualHost:
    """Reject external clients of a private port, who would otherwise get the first port's response."""
    rejection = _direct_response("private-port", _NOT_FOUND, "no route matches this request\n")
    rejection.match.prefix = "/"
    return route_components_pb2.VirtualHost(routes=[rejection])


def _attached_domains(service: Service) -> list[str]:
    """Return the attached hosts that this service's public rules apply to."""
    if not service.hosts.attached:
        return []
    with_public_rules: set[str] = set()
    for host_rules in service.ports[0].http_routes:
        if any(match.on_public_listener for rule in host_rules.rules for match in rule.matches):
            with_public_rules.update(host_rules.hosts)
    return [domain for domain in service.hosts.attached if domain in with_public_rules]


def _attached_virtual_host(service: Service, attached_public_host: str) -> route_components_pb2.VirtualHost:
    context = HostContext(ListenerName.PUBLIC, service, service.ports[0], is_attached_host=True)
    rule_groups = _applicable_rules(context, (attached_public_host,))
    routes = loops.serialised_loop_guard(ListenerName.PUBLIC) + _outbound_routes(context, rule_groups)
    host = _virtual_host(attached_public_host, (attached_public_host,), routes)
    if attached_public_host in service.hosts.without_backend:
        context = _without_own_policies(context, host)
    else:
        host.metadata.filter_metadata[names.OWNER_METADATA].update({"namespace": service.key.namespace})
    table.configure_virtual_host(host, context)
    session_persistence.add_pinned_routes(host, service.session_persistence.clusters)
    return host


def _without_own_policies(context: HostContext, host: route_components_pb2.VirtualHost) -> HostContext:
    """Return the context for a host without a backend, on which the service is just another destination."""
    service, port = context.service, context.port
    clusters = [route.route.cluster for route in host.routes if route.route.cluster]
    clusters += [
        weighted.name for route in host.routes for weighted in route.route.weighted_clusters.clusters
    ]
    # A rule for all hosts can route this host to the service too. Its rate limits then apply.
    routes_to_service = any(names.service_of(cluster) == service.key for cluster in clusters)
    destination_security = (*service.destinations.security, (service.key, port.security.requests))
    service = replace(
        service,
        destinations=replace(service.destinations, security=destination_security),
        rate_limits=service.rate_limits if routes_to_service else ServiceRateLimits(),
        telemetry=ServiceTelemetry(),
    )
    port = replace(port, security=replace(port.security, requests=ServiceSecurity()))
    return context._replace(service=service, port=port)


_Hosts = dict[ListenerName, route_components_pb2.VirtualHost]


def _hosts_for_port(service: Service, port: ServicePortConfig) -> _Hosts:
    if port.protocol != "http":
        return _non_http_hosts(service, port)
    egress = HostContext(ListenerName.EGRESS, service, port)
    public = HostContext(ListenerName.PUBLIC, service, port)
    ingress = HostContext(ListenerName.INGRESS, service, port)
    egress_rules = _applicable_rules(egress, service.hosts.domains)
    public_rules = _applicable_rules(public, service.hosts.public)
    egress_routes = _outbound_routes(egress, egress_rules)
    has_same_hooks = table.ROUTE_HOOKS[ListenerName.PUBLIC] == table.ROUTE_HOOKS[ListenerName.EGRESS]
    if public_rules == egress_rules and has_same_hooks:
        public_routes = egress_routes
    else:
        public_routes = _outbound_routes(public, public_rules)
    name = str(service.key)
    hosts = {
        ListenerName.EGRESS: _virtual_host(
            name, service.hosts.domains, loops.serialised_loop_guard(ListenerName.EGRESS) + egress_routes
        ),
        ListenerName.PUBLIC: _virtual_host(
            name, service.hosts.public, loops.serialised_loop_guard(ListenerName.PUBLIC) + public_routes
        ),
        ListenerName.INGRESS: _ingress_host(service, port),
    }
    for context in (egress, public, ingress):
        table.configure_virtual_host(hosts[context.listener], context)
    return hosts


def _non_http_hosts(service: Service, port: ServicePortConfig) -> _Hosts:
    """Build the virtual hosts of a non-HTTP port, which respond with 421.

    The remaining routes are unreachable. They reference the service's Envoy clusters, so that a gateway
    counts as serving the service and keeps those clusters, as it does for HTTP services.
    """
    if port.protocol == "tls":
        advice = "connect with TLS and send its host name as SNI"
    elif port.gateway_port:
        advice = f"connect to gateway port {port.gateway_port}"
    else:
        advice = f"its TCP port {port.number} is unreachable, because another service has the gateway port"
    rejection = _direct_response(
        "elsewhere", _MISDIRECTED, f"{service.key} is not an HTTP service; {advice}\n"
    )
    rejection.match.prefix = "/"
    subsets = ("", *port.backend.subset_names)
    egress_clusters = [names.egress_cluster(service.key, subset, port.id) for subset in subsets]
    local_clusters = [local_cluster_name(service, port, subset) for subset in subsets]

    def build_host(
        domains: tuple[str, ...], envoy_cluster_names: list[str]
    ) -> route_components_pb2.VirtualHost:
        host = route_components_pb2.VirtualHost(name=str(service.key), domains=domains, routes=[rejection])
        for cluster in envoy_cluster_names:
            route = host.routes.add(name="needed")
            route.match.prefix = "/"
            route.route.cluster = cluster
        return host

    return {
        ListenerName.EGRESS: build_host(service.hosts.domains, egress_clusters),
        ListenerName.PUBLIC: build_host(service.hosts.public, egress_clusters),
        ListenerName.INGRESS: build_host(service.hosts.domains, local_clusters),
    }


def build_egress_routes(
    service_hosts: Iterable[VirtualHosts],
    cluster: ClusterName,
    partner_route_config_fragments: Iterable[bytes] = (),
) -> Resource:
    """Build the egress route configuration.

    `partner_route_config_fragments` holds the serialised virtual hosts of partners.
    """
    hosts = [
        *(service.egress_route_config_fragment for service in service_hosts),
        *partner_route_config_fragments,
    ]
    return _assemble_route_config(_egress_or_public_config(ListenerName.EGRESS, cluster), hosts)


def build_public_routes(service_hosts: Iterable[VirtualHosts], cluster: ClusterName) -> Resource:
    message = _egress_or_public_config(ListenerName.PUBLIC, cluster)
    message.request_headers_to_remove.append(CLIENTS_HEADER)
    service_hosts = tuple(service_hosts)
    return _assemble_route_config(
        message,
        [
            *(service.public_route_config_fragment for service in service_hosts),
            *(service.attached_route_config_fragment for service in service_hosts),
        ],
    )


def build_ingress_routes(
    service_hosts: Iterable[VirtualHosts], cluster: ClusterName, allowed_spiffe_ids: Iterable[str] = ()
) -> Resource:
    """Build the ingress route configuration, which allows the gateways with these SPIFFE IDs."""
    message = _bare_configuration(ListenerName.INGRESS)
    peer_rbac.allow_peers(message, allowed_spiffe_ids)
    # The listener sets this header to the authority unless the first gateway has set it.
    message.vhost_header = SERVICE_HEADER
    message.request_headers_to_remove.append(CALLER_HEADER)
    message.response_headers_to_add.append(route_actions.header_value_option(CLUSTER_HEADER, cluster))
    return _assemble_route_config(
        message, [service.ingress_route_config_fragment for service in service_hosts]
    )


def _egress_or_public_config(route_config_name: str, cluster: ClusterName) -> route_pb2.RouteConfiguration:
    message = _bare_configuration(route_config_name)
    message.request_headers_to_add.append(route_actions.header_value_option(SOURCE_HEADER, cluster))
    message.request_headers_to_add.append(loops.count_hop())
    # Keep the value if a remote ingress listener has already set it.
    message.response_headers_to_add.append(
        route_actions.header_value_option(CLUSTER_HEADER, cluster, _Append.ADD_IF_ABSENT)
    )
    return message


def _bare_configuration(route_config_name: str) -> route_pb2.RouteConfiguration:
    return route_pb2.RouteConfiguration(
        name=route_config_name,
        # Match the authority without its port, but forward it unchanged.
        ignore_port_in_host_matching=True,
        # CDS and RDS update separately. The rollout phases ensure that clusters arrive first.
        validate_clusters=boolean(False),
    )


def serialise_host(host: route_components_pb2.VirtualHost) -> bytes:
    return as_field(_HOSTS_FIELD, host)


def _assemble_route_config(
    message: route_pb2.RouteConfiguration, route_config_fragments: list[bytes]
) -> Resource:
    """Assemble a route configuration by concatenating serialised messages, which avoids parsing."""
    name = str(message.name)
    message.ClearField("name")
    head = route_pb2.RouteConfiguration(name=name).SerializeToString()
    rest = message.SerializeToString(deterministic=True)
    return resource_from_bytes(ROUTE, name, [head, *route_config_fragments, rest])


def _virtual_host(
    name: str, domains: tuple[str, ...], virtual_host_fragment: bytes = b""
) -> route_components_pb2.VirtualHost:
    """Build a virtual host. `virtual_host_fragment` is a serialised VirtualHost that holds only routes."""
    host = route_components_pb2.VirtualHost.FromString(virtual_host_fragment)
    host.name = name
    host.domains.extend(domains)
    host.request_body_buffer_limit.value = http_limits.REQUEST_BODY_BUFFER_BYTES
    # Only a gateway may send the failure headers, and only to the gateway before it.
    host.response_headers_to_remove.extend(MARKERS)
    return host


class _ApplicableRules(NamedTuple):
    groups: list[tuple[AuthorityMatchers, list[error_routes.RuleMatch]]]
    """Groups of (rule, match, number of `skipped` before it), each with the matchers that select its hosts.
    No matchers means all."""
    skipped: list[route_components_pb2.RouteMatch]
    """The conditions of the rules that external clients skip, in order."""


def _applicable_rules(context: HostContext, domains: tuple[str, ...]) -> _ApplicableRules:
    service, port = context.service, context.port
    is_egress = context.listener is ListenerName.EGRESS
    # The statistics of an attached host name no service.
    counts_skipped = not (is_egress or context.is_attached_host)
    rules = _ApplicableRules([], [])
    for host_rules in port.http_routes:
        matched_domains = [domain for domain in domains if domain in host_rules.hosts]
        if not matched_domains:
            continue
        authorities, matches = select_domains(matched_domains, domains), []
        for rule in host_rules.rules:
            for match in rule.matches:
                if _applies_on_listener(match, context.listener, port.number):
                    restricted = wildcard_hosts.restrict_rule(rule, service, port, is_egress=is_egress)
                    matches.append((restricted, match, len(rules.skipped)))
                elif match.is_skipped and counts_skipped:
                    for matchers in authorities:
                        rules.skipped.extend(skipped_rules.skipped_conditions(match, matchers))
        if matches := error_routes.for_every_spelling(matches, port.number):
            rules.groups.extend((matchers, matches) for matchers in authorities)
    return rules


def _outbound_routes(context: HostContext, rules: _ApplicableRules) -> bytes:
    """Serialise a partial virtual host with the routes of these rules."""
    host = route_components_pb2.VirtualHost()

    def add_routes(rule: HttpRoutingRule, match: Match, skipped_count: int) -> None:
        own = route_components_pb2.VirtualHost() if skipped_count else host
        _add_rule_routes(own, context, rule, match)
        if skipped_count:
            host.routes.extend(skipped_rules.with_counting_copies(own.routes, rules.skipped[:skipped_count]))

    for authority_matchers, matches in rules.groups:
        first_index = len(host.routes)
        for rule, match, skipped_count in matches:
            add_routes(rule, match, skipped_count)
        if authority_matchers or context.port.is_additional:
            # Do not fall through to the routes of other hosts or ports.
            unmatched = _direct_response("unmatched", _NOT_FOUND, "no route matches this request\n")
            unmatched.match.prefix = "/"
            host.routes.append(unmatched)
        if not authority_matchers:
            break
        for route in host.routes[first_index:]:
            route.match.headers.extend(authority_matchers)
    else:
        add_routes(_DEFAULT_RULE, Match(), len(rules.skipped))
    return bytes(host.SerializeToString())


def _applies_on_listener(route_match: Match, listener: ListenerName, service_port: int) -> bool:
    if listener is ListenerName.PUBLIC:
        return route_match.on_public_listener
    return route_match.on_egress_listener and (
        not route_match.called_service_ports or service_port in route_match.called_service_ports
    )


def _add_rule_routes(
    host: route_components_pb2.VirtualHost, context: HostContext, rule: HttpRoutingRule, match: Match
) -> None:
    """Append the routes for one match of a rule. Envoy uses the first route that matches."""
    service, port = context.service, context.port
    hooks = table.ROUTE_HOOKS[context.listener]
    rule = rule.for_caller_port(port.id) if port.is_additional else rule
    if rule.redirect is not None:
        for matchers, redirect in route_actions.redirect_actions(rule.redirect):
            _apply_rule(host.routes.add(redirect=redirect), rule, match, hooks).match.headers.extend(matchers)
        return
    if rule.direct_response is not None:
        response = _direct_response("", rule.direct_response.status, rule.direct_response.body)
        host.routes.append(_apply_rule(response, rule, match, hooks))
        return
    destinations = rule.destinations or (Destination(service=service.key, port=DestinationPort(port.id)),)
    resolved = [destination for destination in destinations if destination.service is not None]
    if len(resolved) < len(destinations):
        rejection = _direct_response(
            "", rule.missing_destination_status, "the destination of this route was not found\n"
        )
        _apply_rule(rejection, rule, match, hooks)
        if resolved:
            total_weight = sum(destination.weight for destination in destinations)
            missing_weight = total_weight - sum(destination.weight for destination in resolved)
            rejection.match.runtime_fraction.CopyFrom(
                route_actions.request_fraction(missing_weight, total_weight)
            )
        host.routes.append(rejection)
    if resolved:
        template = route_components_pb2.Route()
        timeouts = service.route_timeouts(port, resolved)
        host_owner = None if context.is_attached_host else service.key
        route_actions.set_route_destinations(template, rule, resolved, host_owner)
        if rule.split and service.destinations.canary_security:
            mark_origins(template, rule.split_origins(host_owner))
        timeout_s = timeouts.request_s if rule.timeout_s is None else rule.timeout_s
        retry_policy.set_route_timeouts(template.route, timeout_s, timeouts.idle_s)
        if rule.session is not None:
            session_persistence.start_sessions(template, rule.session)
        common_fields = _apply_rule(template, rule, match, hooks).SerializeToString()
        host.routes.extend(_dot_segment_guards(template))
        for name, retry_fields in retry_policy.outbound_retry_routes(timeouts, rule, match):
            route = host.routes.add()
            route.MergeFromString(common_fields + retry_fields)
            route.name = "/".join(filter(None, (rule.name, name)))


def _dot_segment_guards(route: route_components_pb2.Route) -> Iterator[route_components_pb2.Route]:
    """Reject a path such as `/old../a` if its rewrite would be `/new/../a`.

    Another cluster's gateway would resolve the segment, so a failover would change the request.
    """
    prefix = route.match.prefix
    if route.route.prefix_rewrite.endswith("/") and re.fullmatch(r"[^?#]*[^?#/]", prefix):
        for dots in (".", ".."):
            guard = _direct_response("dot-segment", _FORBIDDEN, "the path has a dot segment\n")
            guard.match.CopyFrom(route.match)
            guard.match.path_separated_prefix = prefix + dots
            yield guard


def _apply_rule(
    route: route_components_pb2.Route, rule: HttpRoutingRule, match: Match, hooks: Iterable[RouteHook]
) -> route_components_pb2.Route:
    route.name = rule.name
    route_actions.fill_route_match(route.match, match)
    route_actions.change_headers(route, rule.request_headers, rule.response_headers)
    for configure_route in hooks:
        configure_route(route, rule)
    return route


def _ingress_host(service: Service, port: ServicePortConfig) -> route_components_pb2.VirtualHost:
    timeouts_s = [port.timeouts.request_s]
    if service.longest_route_timeout_s is not None:
        timeouts_s.append(service.longest_route_timeout_s)
    longest_s = 0.0 if 0.0 in timeouts_s else max(timeouts_s)
    host = _virtual_host(str(service.key), service.hosts.domains)
    host.request_headers_to_remove.extend((SERVICE_HEADER, SUBSET_HEADER))
    has_limiter = port.backend.adaptive_concurrency is not None
    if has_limiter:
        # The limiter's internal listener removes the backend's failure headers and adds its own.
        del host.response_headers_to_remove[:]
    # A request for an unknown subset falls through to the whole service.
    for subset in (*port.backend.subset_names, ""):
        route = host.routes.add(name=f"local/{subset}" if subset else "local")
        route.match.prefix = "/"
        if subset:
            subset_match = TextMatch("exact", names.subset_header_value(subset, port.id))
            route.match.headers.append(
                route_actions.header_matcher(HeaderOrQueryMatch(SUBSET_HEADER, subset_match))
            )
        action = route.route
        action.cluster = local_cluster_name(service, port, subset)
        action.retry_policy.MergeFromString(
            retry_policy.ingress_retry_policy(has_concurrency_limiter=has_limiter)
        )
        retry_policy.set_route_timeouts(action, longest_s, port.timeouts.idle_s)
    return host


def _direct_response(route_name: str, status: int, body: str | bytes) -> route_components_pb2.Route:
    message = route_components_pb2.DirectResponseAction(status=status)
    if isinstance(body, bytes):
        message.body.inline_bytes = body
    elif body:
        message.body.inline_string = body
    return route_components_pb2.Route(name=route_name, direct_response=message)


def loop_guard() -> route_components_pb2.Route:
    """Build the first route of every virtual host on the egress listener."""
    return loops.loop_guard(ListenerName.EGRESS)
