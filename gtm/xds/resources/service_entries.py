# SPDX-License-Identifier: Apache-2.0
"""Configures DNS, TLS and internal header removal in the Envoy clusters of ServiceEntry hosts."""

from collections.abc import Mapping

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.common.mutation_rules.v3 import mutation_rules_pb2
from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.http.upstream_codec.v3 import upstream_codec_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.document.external_service import ExternalEndpoints
from gtm.model.document.istio.traffic_policy import ClientTlsPart
from gtm.model.syntax.ip_prefix import is_address
from gtm.xds.resources import names, wildcard_hosts
from gtm.xds.resources.proto import pack, proto_duration, set_endpoints
from gtm.xds.resources.tls import transport_socket

_INTERNAL_HEADERS = (
    names.SOURCE_HEADER,
    names.HOPS_HEADER,
    names.SERVICE_HEADER,
    names.SUBSET_HEADER,
    names.CLIENTS_HEADER,
)
_CONNECT_S = 5.0


def set_external_endpoints(
    cluster: cluster_pb2.Cluster,
    external_endpoints: ExternalEndpoints,
    subset_labels: Mapping[str, str],
    default_sni: str,
    tls: ClientTlsPart | None,
    alpn_protocols: transport_socket.AlpnProtocols,
) -> None:
    """Replace EDS with the endpoints that match `subset_labels`.

    `default_sni` is the SNI to verify if `tls` sets none.
    """
    endpoints = [
        external
        for external in external_endpoints.endpoints
        if subset_labels.items() <= dict(external.labels).items()
    ]
    cluster.ClearField("eds_cluster_config")
    if tls is not None:
        effective_tls = (
            tls if tls.sni or default_sni.startswith("*") else tls.model_copy(update={"sni": default_sni})
        )
        cluster.transport_socket.CopyFrom(
            transport_socket.endpoint_upstream_socket(effective_tls, alpn_protocols)
        )
    if external_endpoints.forwarded_port:
        wildcard_hosts.make_forward_proxy(cluster)
        return
    if cluster.lb_policy in {cluster_pb2.Cluster.RING_HASH, cluster_pb2.Cluster.MAGLEV}:
        # With locality weights, Envoy builds an empty hash ring from endpoints that have no locality.
        cluster.common_lb_config.ClearField("locality_weighted_lb_config")
    if all(is_address(external.address) for external in endpoints):
        cluster.type = cluster_pb2.Cluster.STATIC
    else:
        cluster.type = (
            cluster_pb2.Cluster.LOGICAL_DNS
            if external_endpoints.uses_logical_dns
            else cluster_pb2.Cluster.STRICT_DNS
        )
        # Many hosts have IPv6 addresses that the cluster cannot reach.
        cluster.dns_lookup_family = cluster_pb2.Cluster.V4_PREFERRED
        cluster.respect_dns_ttl = True
    set_endpoints(cluster, [(external.address, external.port) for external in endpoints])
    group = cluster.load_assignment.endpoints[0]
    group.load_balancing_weight.value = 1
    for endpoint, external in zip(group.lb_endpoints, endpoints, strict=True):
        endpoint.load_balancing_weight.value = external.weight


def set_external_connect_timeout(cluster: cluster_pb2.Cluster) -> None:
    cluster.connect_timeout.CopyFrom(proto_duration(_CONNECT_S))


def strip_internal_headers(
    options: http_protocol_options_pb2.HttpProtocolOptions, *, strip_caller_id: bool = False
) -> None:
    """Remove gtm's internal headers from requests to external hosts, and optionally the workload's ID."""
    internal_headers = (*_INTERNAL_HEADERS, names.WORKLOAD_HEADER) if strip_caller_id else _INTERNAL_HEADERS
    removals = [mutation_rules_pb2.HeaderMutation(remove=name) for name in internal_headers]
    mutation = header_mutation_pb2.HeaderMutation(
        mutations=header_mutation_pb2.Mutations(request_mutations=removals)
    )
    options.http_filters.add(name="envoy.filters.http.header_mutation", typed_config=pack(mutation))
    options.http_filters.add(
        name="envoy.filters.http.upstream_codec", typed_config=pack(upstream_codec_pb2.UpstreamCodec())
    )
