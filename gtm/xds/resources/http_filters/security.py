# SPDX-License-Identifier: Apache-2.0
"""Decides which JWT and authorization policies each listener, virtual host and route enforces.

The first gateway enforces the policies of a route's destination, because a request for a local endpoint never
passes an ingress listener. gtm.xds.resources.http_filters.jwt_authn_rbac builds the Envoy configuration.
"""

from collections.abc import Collection, Iterator
from functools import lru_cache, partial

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.caller_checks import for_egress, for_external, for_ingress, needs_first_gateway
from gtm.model.gateway_tokens import for_service_tokens, with_gateway_tokens, with_own_claims
from gtm.model.ids import ServiceKey
from gtm.model.security import ServiceSecurity
from gtm.model.workload_identity import WorkloadTrust
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import CanaryRoute, Service
from gtm.xds.resources import names
from gtm.xds.resources.http_filters import first_gateway, jwt_authn_rbac
from gtm.xds.resources.http_filters.feature import (
    ALL_LISTENERS,
    HostContext,
    HttpFeature,
    IngressCallerKind,
    SharedChainContext,
)
from gtm.xds.resources.http_filters.rbac_rewrites import (
    UNCHANGED,
    RequestRewrite,
    RouteOrWeightedCluster,
    request_rewrite_of,
)
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route import route_actions
from gtm.xds.resources.route.canary_marks import origins_of

_NO_SECURITY = ServiceSecurity()


def _build_filters(context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    if context.ingress_chain is IngressCallerKind.PLAINTEXT:
        return jwt_authn_rbac.build_plaintext_auth_filters(context.jwt_policies)
    is_last_gateway = context.listener is ListenerName.INGRESS
    return jwt_authn_rbac.build_auth_filters(context.jwt_policies, is_last_hop=is_last_gateway)


def _configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    service, port = context.service, context.port
    if context.listener is ListenerName.INGRESS:
        _secure_ingress_host(host, service, port)
        return
    if has_security_policy(service, port):
        _secure_outbound_host(host, context)
    if service.destinations.mirror_security:
        route_actions.remove_forbidden_mirrors(host, partial(may_mirror, context))
    if has_security_policy(service, port):
        first_gateway.report_callers(host, partial(_needs_report, context))


def _needs_report(context: HostContext, envoy_cluster_name: str) -> bool:
    destination = names.service_of(envoy_cluster_name)
    mirror_security = dict(context.service.destinations.mirror_security).get(destination, _NO_SECURITY)
    security = _destination_security(context, destination, envoy_cluster_name)
    canaries = context.service.destinations.canary_security
    inherited = (each for route, each in canaries if route.envoy_cluster == envoy_cluster_name)
    return any(map(needs_first_gateway, (security, mirror_security, *inherited)))


def _secure_ingress_host(
    host: route_components_pb2.VirtualHost, service: Service, port: ServicePortConfig
) -> None:
    def for_peers(subset: str) -> ServiceSecurity:
        security = with_gateway_tokens(port.security.requests_to(subset), port.security.ingress_gateway)
        return for_ingress(security, service.callers.workload_trust)

    host_security = for_peers("")
    jwt_authn_rbac.apply_security(host, host_security)
    for route in host.routes if port.security.requests_by_subset or port.security.accepts_plaintext else ():
        subset = names.subset_of(route.route.cluster) if route.route.cluster else ""
        if (route_security := for_peers(subset)) != host_security:
            jwt_authn_rbac.override_route_security(route, route_security, host_security, UNCHANGED)
            jwt_authn_rbac.enable_jwt_filter(host, route_security)
        if port.security.accepts_plaintext:
            jwt_authn_rbac.allow_plaintext_callers(route, port.security.requests_to(subset))


def _secure_outbound_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    """Put the service's policies on the virtual host, and override them on the routes that need others."""
    host_security = outbound_security(context)
    jwt_authn_rbac.apply_security(host, host_security)
    if not has_uniform_security(context.service):
        for cluster, route, target in _route_targets(host):
            rewrite, destination = request_rewrite_of(route, target), names.service_of(cluster)
            route_security = outbound_security(context, destination, rewrite, cluster, origins_of(route))
            if route_security != host_security:
                jwt_authn_rbac.override_route_security(target, route_security, host_security, rewrite)
                jwt_authn_rbac.enable_jwt_filter(host, route_security)
    if context.listener is ListenerName.EGRESS:
        # Local replies never reach an ingress listener. Keep the JWT filter, as claims can select a route.
        jwt_only = ServiceSecurity(jwt_issuers=host_security.jwt_issuers)
        for route in host.routes[:]:
            if not route.HasField("route"):
                jwt_authn_rbac.override_route_security(route, jwt_only, host_security, UNCHANGED)


def _route_targets(
    host: route_components_pb2.VirtualHost,
) -> Iterator[tuple[str, route_components_pb2.Route, RouteOrWeightedCluster]]:
    """Yield the cluster name, the route, and the route or weighted cluster of each route target."""
    for route in host.routes:
        if route.route.cluster:
            yield route.route.cluster, route, route
        for weighted_cluster in route.route.weighted_clusters.clusters:
            yield weighted_cluster.name, route, weighted_cluster


def has_security_policy(service: Service, port: ServicePortConfig) -> bool:
    """Return whether any security policy applies to a port or to its route destinations."""
    if service.destinations.request_policies:
        return True
    return port.security.requests.has_any_policy or port.security.ingress_gateway.has_any_policy


def has_uniform_security(service: Service) -> bool:
    """Return whether one policy covers all routes, because no rule changes the request or its service."""
    if service.destinations.request_policies:
        return False
    for rule in service.http_rules:
        if rule.rewrite or rule.request_headers:
            return False
        if any(
            destination.request_headers or destination.service != service.key
            for destination in rule.destinations
        ):
            return False
    return True


def outbound_security(
    context: HostContext,
    destination: ServiceKey | None = None,
    rewrite: RequestRewrite = UNCHANGED,
    envoy_cluster_name: str = "",
    split_origins: tuple[ServiceKey, ...] = (),
) -> ServiceSecurity:
    """Return the policies that the egress or public listener enforces on requests to a service.

    `destination` defaults to the virtual host's own service. The other arguments describe the route.
    """
    security = _destination_security(context, destination, envoy_cluster_name)
    if split_origins:
        canary = CanaryRoute(context.port.id, split_origins, envoy_cluster_name)
        security = dict(context.service.destinations.canary_security).get(canary, security)
    if context.listener is ListenerName.PUBLIC:
        gateway_security = for_service_tokens(context.port.security.ingress_gateway, security)
        security = with_own_claims(security, gateway_security)
        if rewrite:
            external = rewrite.for_original_request(for_external(security))
            return external.combined_with(gateway_security).for_clients()
        return _public_security(security, gateway_security)
    trust = context.service.callers.workload_trust
    if rewrite:
        return rewrite.for_original_request(for_egress(security, trust))
    return _egress_security(security, trust)


def may_mirror(
    context: HostContext, mirror_service: ServiceKey, envoy_cluster_names: Collection[str]
) -> bool:
    """Return whether a route may copy its requests for these Envoy clusters to the service `mirror_service`.

    Mirrored requests bypass the policies of `mirror_service`, so those must allow all that the route allows.
    """
    mirror_security = dict(context.service.destinations.mirror_security).get(mirror_service, _NO_SECURITY)
    route_policies = [
        _destination_security(context, names.service_of(name), name) for name in envoy_cluster_names
    ]
    if context.listener is ListenerName.EGRESS:
        trust = context.service.callers.workload_trust
        mirror_security = for_egress(mirror_security, trust)
        route_policies = [for_egress(security, trust) for security in route_policies]
    return all(mirror_security.admits_all_of(security) for security in route_policies)


def jwt_policies(service: Service) -> tuple[ServiceSecurity, ...]:
    """Return the security policies for callers in the fleet, on any port or subset, that validate JWTs."""
    policies = [
        security
        for port in service.ports
        for own in (port.security.requests, *dict(port.security.requests_by_subset).values())
        if own.jwt_issuers
        for security in dict.fromkeys((own, with_gateway_tokens(own, port.security.ingress_gateway)))
    ]
    return (*policies, *(each for _, each in service.destinations.canary_security if each.jwt_issuers))


def public_jwt_policies(service: Service) -> tuple[ServiceSecurity, ...]:
    """Return the security policies for public clients, on any port, that validate JWTs."""
    return tuple(
        _public_security(security, port.security.ingress_gateway)
        for port in service.ports
        for security in (port.security.requests, *service.destinations.request_policies)
        if security.jwt_issuers or port.security.ingress_gateway.jwt_issuers
    )


def _destination_security(
    context: HostContext, destination: ServiceKey | None, envoy_cluster_name: str = ""
) -> ServiceSecurity:
    """Return a destination's policies as they are written, before any listener adapts them."""
    service, own_security = context.service, context.port.security.requests
    for name, security in service.destinations.security_by_cluster:
        if name == envoy_cluster_name:
            return security
    if destination is None:
        return own_security
    default = own_security if destination == service.key else _NO_SECURITY
    return dict(service.destinations.security).get(destination, default)


@lru_cache(maxsize=1 << 6)
def _public_security(
    destination_security: ServiceSecurity, gateway_security: ServiceSecurity
) -> ServiceSecurity:
    """Return the policies for unmodified public requests. Cached, because every route needs them."""
    external = UNCHANGED.for_original_request(for_external(destination_security))
    return external.combined_with(gateway_security).for_clients()


@lru_cache(maxsize=1 << 6)
def _egress_security(destination_security: ServiceSecurity, trust: WorkloadTrust | None) -> ServiceSecurity:
    """Return the policies for unmodified requests from local callers."""
    return UNCHANGED.for_original_request(for_egress(destination_security, trust))


FEATURE = HttpFeature(
    listeners=ALL_LISTENERS, build_filters=_build_filters, configure_virtual_host=_configure_virtual_host
)
