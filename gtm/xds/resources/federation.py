# SPDX-License-Identifier: Apache-2.0
"""Builds the Envoy resources for the partner trust domains that Federation resources allow.

Inbound, each trust domain has a filter chain, selected by SNI. Outbound, each host routes to an Envoy cluster
with the gateways of all Federations that offer it. Trust bundles are never combined: each validation context
holds one trust domain's bundle and exact SPIFFE IDs.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import protocol_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.document import Federation
from gtm.model.document.federation import (
    OutboundPart,
    PartnerTimeoutsPart,
    RemoteServicePart,
    federated_server_name,
)
from gtm.model.ids import ClusterName
from gtm.model.traffic import HttpRoutingRule, Match
from gtm.xds.ir.port import ServiceTimeouts
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.resources.cluster.outlier_detection import outlier_detection, tolerate_timeouts
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener.local_replies import MARKERS
from gtm.xds.resources.proto import pack, proto_duration, uint32
from gtm.xds.resources.route import retry_policy, route_actions, virtual_hosts
from gtm.xds.resources.tls import secrets, transport_socket

_FEDERATION_LABEL = "federation"
"""The endpoint metadata key that selects the transport socket."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Partner:
    """A Federation and its trust bundle in PEM format."""

    document: Federation
    trust_bundle_pem: str

    @property
    def name(self) -> str:
        return self.document.metadata.name

    @property
    def trust_domain(self) -> str:
        return self.document.spec.trust_domain

    @property
    def callers(self) -> tuple[str, ...]:
        """The sorted SPIFFE IDs that may call at least one service."""
        return tuple(sorted({caller for inbound in self.document.spec.inbound for caller in inbound.callers}))

    def outbound(self, cluster: ClusterName) -> OutboundPart | None:
        """Return the outbound settings that apply in `cluster`, or None if it cannot call the partner."""
        outbound = self.document.spec.outbound
        return (
            outbound
            if outbound is not None and (not outbound.clusters or cluster in outbound.clusters)
            else None
        )


def read_partners(
    documents: Iterable[Federation], pem_by_trust_domain: Mapping[str, str]
) -> tuple[Partner, ...]:
    """Return the Federations whose trust bundle is known. The others cannot be authenticated."""
    return tuple(
        Partner(document=document, trust_bundle_pem=pem_by_trust_domain[document.spec.trust_domain])
        for document in documents
        if document.spec.trust_domain in pem_by_trust_domain
    )


def partner_validators(partners: Iterable[Partner]) -> list[Resource]:
    """Build the validation contexts for each partner's inbound callers and outbound gateways."""
    validators = []
    for partner in partners:
        trust_bundles, outbound = (
            {partner.trust_domain: partner.trust_bundle_pem},
            partner.document.spec.outbound,
        )
        if partner.callers:
            validators.append(
                secrets.validator(
                    names.partner_caller_trust_secret(partner.name), trust_bundles, partner.callers
                )
            )
        if outbound is not None:
            validator_name = names.partner_gateway_trust_secret(partner.name)
            validators.append(secrets.validator(validator_name, trust_bundles, [outbound.spiffe_id]))
    return validators


class _Offer(NamedTuple):
    """One Federation's entry for a partner service."""

    partner: Partner
    outbound: OutboundPart
    service: RemoteServicePart

    @property
    def priority(self) -> int:
        return self.outbound.priority or 0


def _offers_by_host(partners: Iterable[Partner], cluster: ClusterName) -> dict[str, list[_Offer]]:
    offers: dict[str, list[_Offer]] = {}
    for partner in partners:
        if (outbound := partner.outbound(cluster)) is not None:
            for remote in outbound.services:
                for host in partner.document.local_hosts(remote):
                    offers.setdefault(host, []).append(_Offer(partner, outbound, remote))
    return offers


def _cluster_name(offers: Sequence[_Offer]) -> str:
    return names.partner_cluster("+".join(offer.partner.name for offer in offers))


def egress_clusters(
    partners: Iterable[Partner], cluster: ClusterName, own_trust_domain: str
) -> list[Resource]:
    """Build an Envoy cluster for each set of Federations that offers a host to `cluster`."""
    distinct = {_cluster_name(offers): offers for offers in _offers_by_host(partners, cluster).values()}
    return [_partner_cluster(offers, own_trust_domain) for offers in distinct.values()]


def egress_hosts(
    partners: Iterable[Partner], cluster: ClusterName, taken_hosts: frozenset[str]
) -> list[bytes]:
    """Serialise a virtual host for each partner service, except `taken_hosts`: Envoy rejects duplicates."""
    return [
        virtual_hosts.serialise_host(_host(host, offers))
        for host, offers in _offers_by_host(partners, cluster).items()
        if host not in taken_hosts
    ]


def _host(local_hostname: str, offers: Sequence[_Offer]) -> route_components_pb2.VirtualHost:
    """Build a host with the service settings of the preferred Federation."""
    preferred = min(offers, key=lambda offer: offer.priority)
    routes = [
        route
        for port in (*dict.fromkeys(preferred.service.further_ports), 0)
        for route in _partner_routes(_cluster_name(offers), preferred.service, port)
    ]
    served_by = (
        f"%UPSTREAM_METADATA({SOCKET_MATCH}:{_FEDERATION_LABEL})%" if offers[1:] else preferred.partner.name
    )
    virtual_host = route_components_pb2.VirtualHost(
        name=local_hostname,
        domains=[local_hostname],
        routes=[virtual_hosts.loop_guard(), *routes],
        response_headers_to_remove=MARKERS,
        response_headers_to_add=[
            route_actions.header_value_option(names.CLUSTER_HEADER, f"partner:{served_by}")
        ],
    )
    virtual_host.request_body_buffer_limit.value = http_limits.REQUEST_BODY_BUFFER_BYTES
    return virtual_host


def _partner_routes(
    envoy_cluster_name: str, remote_service: RemoteServicePart, additional_port: int
) -> Iterator[route_components_pb2.Route]:
    """Yield the routes for requests that name `additional_port`, or the default routes if it is 0."""
    route = route_components_pb2.Route(
        name=f"partner {additional_port}" if additional_port else "partner",
        match=route_components_pb2.RouteMatch(prefix="/"),
        route=route_components_pb2.RouteAction(
            cluster=envoy_cluster_name, host_rewrite_literal=remote_service.authority
        ),
        # gtm's internal routing headers have no meaning at a partner, so they are removed.
        request_headers_to_remove=[names.SERVICE_HEADER, names.SUBSET_HEADER, names.CLIENTS_HEADER],
        request_headers_to_add=[route_actions.header_value_option(names.PARTNER_CALL_HEADER, "1")],
    )
    if additional_port:
        route.match.headers.append(route_actions.authority_matcher(f"[^:]+:{additional_port}"))
        subset_header = route_actions.header_value_option(
            names.SUBSET_HEADER, names.subset_header_value("", additional_port)
        )
        route.request_headers_to_add.append(subset_header)
    timeouts, defaults = remote_service.timeouts or PartnerTimeoutsPart(), ServiceTimeouts()
    retry_policy.set_route_timeouts(
        route.route, timeouts.request or defaults.request_s, timeouts.idle or defaults.idle_s
    )
    for _, retries in retry_policy.outbound_retry_routes(defaults, HttpRoutingRule(name=""), Match()):
        yield route_components_pb2.Route.FromString(route.SerializeToString() + retries)


def _partner_cluster(offers: Sequence[_Offer], own_trust_domain: str) -> Resource:
    name = _cluster_name(offers)
    options = http_protocol_options_pb2.HttpProtocolOptions()
    # ALPN selects HTTP/2 if the partner offers it, and HTTP/1.1 otherwise.
    keepalive = protocol_pb2.KeepaliveSettings(interval=proto_duration(5.0), timeout=proto_duration(2.0))
    options.auto_config.http2_protocol_options.connection_keepalive.CopyFrom(keepalive)
    http_limits.set_flow_control_windows(
        options.auto_config.http2_protocol_options, http_limits.RESPONSE_WINDOW
    )
    options.auto_config.http2_protocol_options.allow_connect = True
    options.common_http_protocol_options.max_headers_count.value = http_limits.MAX_HEADERS
    http_limits.cap_connection_requests(options)
    options.common_http_protocol_options.max_connection_duration.CopyFrom(
        proto_duration(min(offer.partner.document.spec.reconnect for offer in offers))
    )
    cluster = cluster_pb2.Cluster(
        name=name,
        type=cluster_pb2.Cluster.STRICT_DNS,
        dns_lookup_family=cluster_pb2.Cluster.ALL,
        connect_timeout=proto_duration(2.0),
        respect_dns_ttl=True,
        per_connection_buffer_limit_bytes=uint32(http_limits.CONNECTION_BUFFER_BYTES),
        transport_socket=transport_socket.rejecting_upstream_socket(),
        circuit_breakers=default_circuit_breakers(),
        outlier_detection=outlier_detection(),
        ignore_health_on_host_removal=True,
    )
    cluster.common_lb_config.healthy_panic_threshold.value = 1.0
    cluster.typed_extension_protocol_options[HTTP_OPTIONS].CopyFrom(pack(options))
    services = (service for offer in offers for service in offer.outbound.services)
    if any(service.timeouts and service.timeouts.request for service in services):
        tolerate_timeouts(cluster.outlier_detection)
    cluster.load_assignment.cluster_name = name
    priorities = sorted({offer.priority for offer in offers})
    for offer in offers:
        _add_gateways(cluster, offer, priorities.index(offer.priority), own_trust_domain)
    return make_resource(CLUSTER, name, cluster)


def _add_gateways(cluster: cluster_pb2.Cluster, offer: _Offer, priority: int, own_trust_domain: str) -> None:
    """Add one Federation's gateways, with a transport socket that accepts only their identity."""
    name = offer.partner.name
    sni = offer.outbound.server_name or federated_server_name(own_trust_domain)
    socket = transport_socket.partner_upstream_socket(names.partner_gateway_trust_secret(name), sni)
    cluster.transport_socket_matches.add(name=name, transport_socket=socket).match[_FEDERATION_LABEL] = name
    group = cluster.load_assignment.endpoints.add(priority=priority)
    group.locality.zone = name
    for gateway in dict.fromkeys(offer.outbound.gateways):
        host, _, port = gateway.rpartition(":")
        endpoint = group.lb_endpoints.add()
        address = endpoint.endpoint.address.socket_address
        address.address, address.port_value = host.strip("[]"), int(port)
        endpoint.metadata.filter_metadata[SOCKET_MATCH][_FEDERATION_LABEL] = name
