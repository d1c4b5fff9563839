# SPDX-License-Identifier: Apache-2.0
"""Lets an ingress listener forward a request to the cluster that the plan selects, once (ADR 0020). Pure.

The first gateway applies all policies to its TLS peer, and routes to the service's egress cluster. It names
the caller in headers, and addresses a second virtual host that has only local endpoints. That host authorizes
the named caller, never the forwarding gateway. A gateway that lacks the host rejects the request.

Only a gateway can mark a request as forwarded, because egress and public listeners overwrite `x-gtm-source`.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from envoy.config.core.v3.base_pb2 import HeaderValueOption
from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.filters.http.header_to_metadata.v3 import header_to_metadata_pb2

from gtm.model.caller_checks import for_ingress
from gtm.model.document.federation import spiffe_trust_domain
from gtm.model.security import (
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
    resolve_unknown_checks,
)
from gtm.model.traffic import HttpRoutingRule, Match
from gtm.model.workload_identity import replace_identity_checks
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.jwt_authn_rbac import apply_security
from gtm.xds.resources.proto import pack
from gtm.xds.resources.route import retry_policy
from gtm.xds.resources.route.route_actions import header_value_option, request_fraction
from gtm.xds.resources.route.virtual_hosts import VirtualHosts, build_virtual_hosts, serialise_host
from gtm.xds.resources.telemetry._istio_labels import FORWARDING

FORWARDED_DOMAIN = "forwarded.gtm.internal"
"""The suffix of the virtual hosts that receive forwarded requests."""

_XFCC = "x-forwarded-client-cert"
_CERT_HEADER = "x-gtm-forwarded-cert"
_WORKLOAD_HEADER = "x-gtm-forwarded-caller"

_PortAndSubsetByCluster = Mapping[str, tuple[ServicePortConfig, str]]
_PercentBySubset = tuple[tuple[str, int], ...]


class Forwarding(NamedTuple):
    """How one cluster forwards the requests for one service."""

    is_exported: bool
    single_active_gateways: tuple[str, ...] = ()
    """The SPIFFE IDs of the gateways in front of a single-active service. They forward for every caller."""


def accepts_partners(service: Service) -> bool:
    """Return whether a Federation exposes the service. An allowed namespace exposes no ServiceEntry."""
    return bool(service.callers.partner_ids) and not service.is_external and bool(_local_clusters(service))


def with_forwarding(service: Service, hosts: VirtualHosts, forwarding: Forwarding) -> VirtualHosts:
    """Return `hosts` with ingress routes that forward requests, and with the host that receives them."""
    entry = _entry_host(service, _read_ingress_host(hosts), forwarding, hosts.rollout_percents)
    receiver = _receiving_host(service, forwarding)
    if not forwarding.is_exported:
        for route in (*entry.routes, *receiver.routes):
            if names.is_local_cluster(route.route.cluster):
                _reply_unserved(route)
    return replace(hosts, ingress_route_config_fragment=serialise_host(entry) + serialise_host(receiver))


def _local_clusters(service: Service) -> _PortAndSubsetByCluster:
    return {
        names.local_cluster(service.key, subset, port.id): (port, subset)
        for port in service.ports
        if port.protocol == "http"
        for subset in ("", *port.backend.subset_names)
    }


def _forwarded_host(service: Service) -> str:
    return f"{service.key.name}.{service.key.namespace}.{FORWARDED_DOMAIN}"


def _read_ingress_host(hosts: VirtualHosts) -> VirtualHost:
    """Parse the host, and move the removal of gtm's headers to its routes, so that a route can set them."""
    host = RouteConfiguration.FromString(hosts.ingress_route_config_fragment).virtual_hosts[0]
    for field, header in (
        ("request_headers_to_remove", names.SERVICE_HEADER),
        ("request_headers_to_remove", names.SUBSET_HEADER),
        ("response_headers_to_remove", names.UNSERVED_HEADER),
    ):
        if header in getattr(host, field):
            getattr(host, field).remove(header)
            for route in host.routes:
                getattr(route, field).append(header)
    return host


def _reply_unserved(route: Route) -> None:
    """Make the calling gateway try another cluster."""
    route.direct_response.status = 503
    route.direct_response.body.inline_string = "this cluster does not export the service\n"
    route.response_headers_to_add.append(header_value_option(names.UNSERVED_HEADER, "1"))


def _entry_host(
    service: Service, host: VirtualHost, forwarding: Forwarding, rollout_percents: _PercentBySubset
) -> VirtualHost:
    """Put forwarding routes before each local route. They keep its match, policies and patches."""
    local_clusters = _local_clusters(service)
    partner_domains = sorted(set(map(spiffe_trust_domain, service.callers.partner_ids)))
    routes = []
    for local in host.routes:
        if local.route.cluster in local_clusters:
            port, subset = local_clusters[local.route.cluster]
            for route in _split_routes(service, local, port, subset, rollout_percents):
                local_cluster = names.local_cluster_for(route.route.cluster)
                if metric_labels := host.metadata.filter_metadata.get(local_cluster):
                    host.metadata.filter_metadata[FORWARDING][route.route.cluster] = metric_labels
                if forwarding.single_active_gateways:
                    routes.append(route)
                else:
                    routes += [_only_for(route, domain) for domain in partner_domains]
        routes.append(local)
    del host.routes[:]
    host.routes.extend(routes)
    return host


def _only_for(route: Route, trust_domain: str) -> Route:
    """Copy a route for the TLS peers of one trust domain. The listener overwrites the header."""
    restricted = Route.FromString(route.SerializeToString())
    restricted.match.headers.add(name=names.CALLER_HEADER).string_match.prefix = f"spiffe://{trust_domain}/"
    return restricted


def _split_routes(
    service: Service, local: Route, port: ServicePortConfig, subset: str, rollout_percents: _PercentBySubset
) -> Iterator[Route]:
    """Yield the forwarding routes. A request that names no subset follows the rollout, like a local one."""
    is_split = not subset and all(name in port.backend.subset_names for name, _ in rollout_percents)
    *first, (last_subset, _) = rollout_percents if is_split and rollout_percents else ((subset, 100),)
    for name, percent in first:
        for route in _forwarding_routes(service, local, port, name):
            route.match.runtime_fraction.CopyFrom(request_fraction(percent, 100))
            yield route
    yield from _forwarding_routes(service, local, port, last_subset)


def _forwarding_routes(
    service: Service, local: Route, port: ServicePortConfig, subset: str
) -> Iterator[Route]:
    """Yield a route to the egress cluster for each group of methods with the same retry policy."""
    template = Route.FromString(local.SerializeToString())
    template.route.cluster = names.egress_cluster(service.key, subset, port.id)
    template.route.ClearField("retry_policy")
    headers = {
        names.SERVICE_HEADER: _forwarded_host(service),
        names.SUBSET_HEADER: names.subset_header_value(subset, port.id),
        names.SOURCE_HEADER: f"%REQ({names.SOURCE_HEADER})%{names.FORWARDED_MARK}",
        _CERT_HEADER: f"%REQ({_XFCC})%",
        _WORKLOAD_HEADER: f"%DYNAMIC_METADATA({names.CALLER_METADATA}:{names.WORKLOAD_KEY})%",
    }
    # Envoy skips an empty value, which would leave the caller's own header in place.
    template.request_headers_to_remove.extend((_CERT_HEADER, _WORKLOAD_HEADER))
    template.request_headers_to_add.extend(
        header_value_option(name, value) for name, value in headers.items() if value
    )
    if any(policy.HasField("connection_properties") for policy in template.route.hash_policy):
        address = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
        template.request_headers_to_add.append(
            header_value_option(names.AFFINITY_HEADER, address, HeaderValueOption.ADD_IF_ABSENT)
        )
    # If this gateway reaches no backend, the caller may still reach one through another cluster.
    if names.UNSERVED_HEADER in template.response_headers_to_remove:
        template.response_headers_to_remove.remove(names.UNSERVED_HEADER)
    for name, retries in retry_policy.outbound_retry_routes(port.timeouts, HttpRoutingRule(name=""), Match()):
        route = Route.FromString(template.SerializeToString() + retries)
        route.name = f"{names.FORWARDING_ROUTE}{name}"
        yield route


def _receiving_host(service: Service, forwarding: Forwarding) -> VirtualHost:
    """Build the host for forwarded requests. The first gateway has applied JWT rules, limits and patches."""
    host = _read_ingress_host(build_virtual_hosts(service))
    host.name = _forwarded_host(service)
    host.domains[:] = [host.name]
    host.request_headers_to_remove.extend((_CERT_HEADER, _WORKLOAD_HEADER))
    # Without per-filter config, the filter chains of partners and of plaintext callers deny every request.
    host.ClearField("typed_per_filter_config")
    host.typed_per_filter_config[names.CALLER_METADATA].CopyFrom(pack(_record_forwarded_workload()))
    is_marked = AttributeMatch(
        RequestAttribute.HEADER, "suffix", names.FORWARDED_MARK, (names.SOURCE_HEADER,)
    )
    peers = [
        AttributeMatch(RequestAttribute.IDENTITY, "exact", peer) for peer in forwarding.single_active_gateways
    ]
    local_clusters = _local_clusters(service)
    for route in host.routes:
        route.ClearField("typed_per_filter_config")
        if route.route.cluster in local_clusters:
            port, subset = local_clusters[route.route.cluster]
            security = _for_forwarded_caller(
                for_ingress(port.security.requests_to(subset), service.callers.workload_trust)
            )
            is_allowed = any_of_conditions([*peers, _names_a_partner(service.partner_ids_of(port))])
            invalid = AccessPolicy(
                "not forwarded", negate_condition(all_of_conditions([is_marked, is_allowed]))
            )
            apply_security(route, replace(security, deny=(invalid, *security.deny)))
            route.request_headers_to_remove.append(_XFCC)
            route.request_headers_to_add.append(header_value_option(_XFCC, f"%REQ({_CERT_HEADER})%"))
    return host


def _record_forwarded_workload() -> header_to_metadata_pb2.Config:
    """Replace the rules of gtm.xds.resources.listener.workload_identity, which describe the TLS peer."""
    config = header_to_metadata_pb2.Config()
    entry = config.request_rules.add(header=_WORKLOAD_HEADER).on_header_present
    entry.metadata_namespace, entry.key = names.CALLER_METADATA, names.WORKLOAD_KEY
    return config


def _names_a_partner(partner_ids: tuple[str, ...]) -> AccessCondition:
    """Match a caller that a Federation allows, with no workload or with one of its own trust domain."""
    no_workload = Not(AttributeMatch(RequestAttribute.WORKLOAD, "present"))
    callers = []
    for caller in sorted(set(partner_ids)):
        own_domain = re.escape(f"spiffe://{spiffe_trust_domain(caller)}/")
        own_workload = AttributeMatch(RequestAttribute.WORKLOAD, "regex", f"{own_domain}.+")
        is_caller = _on_forwarded_certificate(AttributeMatch(RequestAttribute.IDENTITY, "exact", caller))
        callers.append(all_of_conditions([is_caller, any_of_conditions([no_workload, own_workload])]))
    return any_of_conditions(callers)


def _on_forwarded_certificate(identity_check: AttributeMatch) -> AttributeMatch:
    value = identity_check.match_value
    pattern = value if identity_check.match_type == "regex" else re.escape(value)
    return AttributeMatch(
        RequestAttribute.HEADER, "regex", f"By=[^;]*;Hash=[^;]*;URI=(?:{pattern})", (_CERT_HEADER,)
    )


def _for_forwarded_caller(security: ServiceSecurity) -> ServiceSecurity:
    """Check the caller's identity again. Only the first gateway saw its address, token and exact request."""

    def is_unknown(check: AttributeMatch) -> bool:
        return check.attribute not in {RequestAttribute.IDENTITY, RequestAttribute.WORKLOAD}

    def resolve(policy: AccessPolicy, *, is_allow: bool) -> AccessPolicy:
        condition = resolve_unknown_checks(policy.condition, is_unknown, favor_overall_match=is_allow)
        return AccessPolicy(policy.name, condition)

    on_identities = ServiceSecurity(
        deny=tuple(resolve(policy, is_allow=False) for policy in security.deny),
        allow=security.allow and tuple(resolve(policy, is_allow=True) for policy in security.allow),
    )
    return replace_identity_checks(on_identities, lambda check, _: _on_forwarded_certificate(check))
