# SPDX-License-Identifier: Apache-2.0
"""Forwards traffic for a wildcard ServiceEntry host to the name that the caller asked for.

Envoy's dynamic forward proxy connects to any name and port, so this module restricts it. Only the wildcard's
own routes on the egress listener can use it. They accept only names below the wildcard, and fix the name and
the port before a route can rewrite the authority.

A wildcard cannot have a TCP port, because TCP carries no name. Names below `.global` would resolve to the
gateway itself.
"""

from collections.abc import Iterable
from dataclasses import replace

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.clusters.dynamic_forward_proxy.v3 import cluster_pb2 as forward_proxy_pb2
from envoy.extensions.common.dynamic_forward_proxy.v3 import dns_cache_pb2
from envoy.extensions.filters.http.header_to_metadata.v3 import header_to_metadata_pb2
from envoy.extensions.filters.http.set_filter_state.v3 import set_filter_state_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)
from envoy.extensions.filters.network.sni_dynamic_forward_proxy.v3 import sni_dynamic_forward_proxy_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.ids import ServiceKey
from gtm.model.traffic import Destination, DestinationPort, HeaderOrQueryMatch, HttpRoutingRule, TextMatch
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.feature import HostContext, HttpFeature, SharedChainContext
from gtm.xds.resources.http_filters.rbac_rewrites import RouteOrWeightedCluster
from gtm.xds.resources.proto import pack, uint32
from gtm.xds.resources.route import route_actions

MAX_NAMES = 1024
"""The most names that a gateway keeps for one wildcard and port. Envoy drops a name after 5 idle minutes."""
_READ_FILTER, _SET_FILTER = "gtm.wildcard_host", "gtm.wildcard_target"


def is_wildcard(host_service_key: ServiceKey | None) -> bool:
    return host_service_key is not None and host_service_key.name.startswith("*")


def restrict_destination(
    destination: Destination, service: Service, port: ServicePortConfig, *, is_egress: bool = True
) -> Destination:
    """Replace a wildcard destination, unless it is the wildcard's own route on the egress listener.

    A rule for a wildcard also applies to the services below it. Their requests stay with them.
    """
    if (
        destination.service is None
        or not is_wildcard(destination.service)
        or (is_egress and destination.service == service.key)
    ):
        return destination
    is_below = any(domain.endswith(destination.service.name[1:]) for domain in service.hosts.domains)
    if is_below and (is_egress or not is_wildcard(service.key)):
        return replace(destination, service=service.key, subset="", port=DestinationPort(port.id))
    return replace(destination, service=None)


def restrict_rule(
    rule: HttpRoutingRule, service: Service, port: ServicePortConfig, *, is_egress: bool
) -> HttpRoutingRule:
    """Restrict a rule's destinations, and remove its mirrors to wildcards."""
    destinations = rule.destinations
    if not destinations and not is_egress and is_wildcard(service.key):
        destinations = (Destination(service=service.key),)
    if not any(is_wildcard(destination.service) for destination in destinations) and not rule.mirrors:
        return rule
    return replace(
        rule,
        destinations=tuple(
            restrict_destination(destination, service, port, is_egress=is_egress)
            for destination in destinations
        ),
        mirrors=tuple(mirror for mirror in rule.mirrors if not is_wildcard(mirror.service)),
    )


def _dns_cache(envoy_cluster_name: str) -> dns_cache_pb2.DnsCacheConfig:
    return dns_cache_pb2.DnsCacheConfig(
        name=envoy_cluster_name,
        dns_lookup_family=cluster_pb2.Cluster.V4_PREFERRED,
        max_hosts=uint32(MAX_NAMES),
    )


def make_forward_proxy(cluster: cluster_pb2.Cluster) -> None:
    """Turn a cluster into one that resolves the name of each request or connection."""
    for field in ("load_assignment", "lb_config", "load_balancing_policy", "outlier_detection"):
        cluster.ClearField(field)
    cluster.ClearField("common_lb_config")
    cluster.lb_policy = cluster_pb2.Cluster.CLUSTER_PROVIDED
    # `use_authority_as_sni` or a DestinationRule's `sni` selects the name that certificates must have.
    config = forward_proxy_pb2.ClusterConfig(
        dns_cache_config=_dns_cache(cluster.name), allow_insecure_cluster_options=True
    )
    cluster.cluster_type.name = "envoy.clusters.dynamic_forward_proxy"
    cluster.cluster_type.typed_config.CopyFrom(pack(config))


def use_authority_as_sni(
    options: http_protocol_options_pb2.HttpProtocolOptions,
    service: Service,
    port: ServicePortConfig,
    subset: str,
) -> None:
    """Use the request's authority as SNI and require it in the certificate, unless the rule names others."""
    tls = port.backend.endpoint_policy(subset).tls
    if is_wildcard(service.key) and tls is not None and tls.mode in {"SIMPLE", "MUTUAL"} and not tls.sni:
        options.upstream_http_protocol_options.auto_sni = True
        should_verify_san = not (tls.subject_alt_names or tls.insecure_skip_verify)
        options.upstream_http_protocol_options.auto_san_validation = should_verify_san


def configure_virtual_host(host: route_components_pb2.VirtualHost, context: HostContext) -> None:
    """Limit the routes of one port to valid names below the wildcard, and pin where they connect to."""
    service, port = context.service, context.port
    if not is_wildcard(service.key):
        return
    name_pattern = r"(?:[a-z0-9_-]+[.])+" + service.key.name.removeprefix("*.").replace(".", "[.]")
    authority_match = HeaderOrQueryMatch(
        ":authority", TextMatch("regex", f"(?i:{name_pattern})(?::{port.number})?")
    )
    ports = {
        names.egress_cluster(service.key, subset, port_id): target_port
        for port_id, target_port in service.wildcard_target_ports
        for subset in ("", *port.backend.subset_names)
    }
    for route in host.routes:
        if not route.HasField("route"):
            continue
        route.match.headers.append(route_actions.header_matcher(authority_match))
        targets: list[tuple[str, RouteOrWeightedCluster]] = [(route.route.cluster, route)]
        targets += [(weighted.name, weighted) for weighted in route.route.weighted_clusters.clusters]
        for cluster, target in targets:
            if cluster in ports:
                target.typed_per_filter_config[_READ_FILTER].CopyFrom(
                    pack(_read_target(name_pattern, ports[cluster]))
                )
                target.typed_per_filter_config[_SET_FILTER].CopyFrom(pack(_set_target()))


def _read_target(allowed_host_regex: str, upstream_port: int) -> header_to_metadata_pb2.Config:
    """Copy the authority's name to metadata, with the port. Any other authority yields an invalid name."""
    config = header_to_metadata_pb2.Config()
    value = config.request_rules.add(header=":authority").on_header_present
    value.metadata_namespace, value.key = _READ_FILTER, "target"
    value.regex_value_rewrite.pattern.regex = f"^(?:((?i:{allowed_host_regex}))(?::[0-9]+)?|.*)$"
    value.regex_value_rewrite.substitution = rf"\1:{upstream_port}"
    return config


def _set_target() -> set_filter_state_pb2.Config:
    config = set_filter_state_pb2.Config()
    value = config.on_request_headers.add(object_key="envoy.upstream.dynamic_host")
    value.format_string.text_format_source.inline_string = f"%DYNAMIC_METADATA({_READ_FILTER}:target)%"
    return config


def _build_filters(_context: SharedChainContext) -> list[hcm_pb2.HttpFilter]:
    """Build the filters that routes enable. They always exist, as adding them would drain the listener."""
    configs = {_READ_FILTER: header_to_metadata_pb2.Config(), _SET_FILTER: set_filter_state_pb2.Config()}
    return [
        hcm_pb2.HttpFilter(name=name, typed_config=pack(config), disabled=True)
        for name, config in configs.items()
    ]


def build_sni_resolver(
    service: Service, port: ServicePortConfig, destinations: Iterable[Destination]
) -> sni_dynamic_forward_proxy_pb2.FilterConfig | None:
    """Return the filter that resolves a connection's SNI, if the connection goes to the wildcard itself."""
    ports = dict(service.wildcard_target_ports)
    for destination in (restrict_destination(original, service, port) for original in destinations):
        if destination.service == service.key and destination.port.number in ports:
            cache = _dns_cache(names.egress_cluster(service.key, destination.subset, destination.port.number))
            return sni_dynamic_forward_proxy_pb2.FilterConfig(
                dns_cache_config=cache, port_value=ports[destination.port.number]
            )
    return None


FEATURE = HttpFeature(
    listeners=frozenset({names.ListenerName.EGRESS}),
    build_filters=_build_filters,
    configure_virtual_host=configure_virtual_host,
)
