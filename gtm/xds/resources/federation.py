# SPDX-License-Identifier: Apache-2.0
"""Builds the Envoy resources for the partner trust domains that Federation resources allow.

Inbound, each trust domain has a filter chain, selected by SNI. Outbound, each partner has an Envoy cluster
and each of its services has a virtual host. Trust bundles are never combined: each validation context holds
one trust domain's bundle and exact SPIFFE IDs.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import protocol_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.document import Federation
from gtm.model.document.federation import OutboundPart, RemoteServicePart, federated_server_name
from gtm.model.ids import ClusterName
from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.clusters import HTTP_OPTIONS
from gtm.xds.resources.cluster.outlier_detection import outlier_detection
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener.local_replies import MARKERS
from gtm.xds.resources.proto import pack, proto_duration, set_endpoints, uint32
from gtm.xds.resources.route import route_actions, virtual_hosts
from gtm.xds.resources.tls import secrets, transport_socket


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


def egress_clusters(
    partners: Iterable[Partner], cluster: ClusterName, own_trust_domain: str
) -> list[Resource]:
    """Build an Envoy cluster for the gateways of each partner that `cluster` may call."""
    return [
        _partner_cluster(partner, outbound, outbound.server_name or federated_server_name(own_trust_domain))
        for partner in partners
        if (outbound := partner.outbound(cluster)) is not None
    ]


def egress_hosts(
    partners: Iterable[Partner], cluster: ClusterName, taken_hosts: frozenset[str]
) -> list[bytes]:
    """Serialise a virtual host for each partner service, except `taken_hosts`: Envoy rejects duplicates."""
    return [
        virtual_hosts.serialise_host(_host(partner, host, remote))
        for partner in partners
        if (outbound := partner.outbound(cluster)) is not None
        for remote in outbound.services
        if (host := partner.document.local_host(remote)) not in taken_hosts
    ]


def _host(
    partner: Partner, local_hostname: str, remote_service: RemoteServicePart
) -> route_components_pb2.VirtualHost:
    routes = [
        _partner_route(partner, remote_service, port)
        for port in (*dict.fromkeys(remote_service.further_ports), 0)
    ]
    virtual_host = route_components_pb2.VirtualHost(
        name=local_hostname,
        domains=[local_hostname],
        routes=[virtual_hosts.loop_guard(), *routes],
        response_headers_to_remove=MARKERS,
        response_headers_to_add=[
            route_actions.header_value_option(names.CLUSTER_HEADER, f"partner:{partner.name}")
        ],
    )
    virtual_host.request_body_buffer_limit.value = http_limits.REQUEST_BODY_BUFFER_BYTES
    return virtual_host


def _partner_route(
    partner: Partner, remote_service: RemoteServicePart, additional_port: int
) -> route_components_pb2.Route:
    """Build the route for requests that name `additional_port`, or the default route if it is 0."""
    route = route_components_pb2.Route(
        name=f"partner {additional_port}" if additional_port else "partner",
        match=route_components_pb2.RouteMatch(prefix="/"),
        route=route_components_pb2.RouteAction(
            cluster=names.partner_cluster(partner.name),
            host_rewrite_literal=remote_service.authority,
            timeout=proto_duration(15.0),
            retry_policy=_retry(),
        ),
        # gtm's internal routing headers have no meaning at a partner, so they are removed.
        request_headers_to_remove=[names.SERVICE_HEADER, names.SUBSET_HEADER, names.CLIENTS_HEADER],
    )
    if additional_port:
        route.match.headers.append(route_actions.authority_matcher(f"[^:]+:{additional_port}"))
        subset_header = route_actions.header_value_option(
            names.SUBSET_HEADER, names.subset_header_value("", additional_port)
        )
        route.request_headers_to_add.append(subset_header)
    return route


def _retry() -> route_components_pb2.RetryPolicy:
    """Build a policy that retries only requests that cannot have reached a backend."""
    policy = route_components_pb2.RetryPolicy(
        retry_on="connect-failure,refused-stream,reset-before-request,retriable-headers",
        num_retries=uint32(3),
        host_selection_retry_max_attempts=5,
    )
    policy.retriable_headers.add(name=names.UNSERVED_HEADER, present_match=True)
    return policy


def _partner_cluster(partner: Partner, outbound_settings: OutboundPart, sni: str) -> Resource:
    name = names.partner_cluster(partner.name)
    options = http_protocol_options_pb2.HttpProtocolOptions()
    # ALPN selects HTTP/2 if the partner offers it, and HTTP/1.1 otherwise.
    keepalive = protocol_pb2.KeepaliveSettings(interval=proto_duration(5.0), timeout=proto_duration(2.0))
    options.auto_config.http2_protocol_options.connection_keepalive.CopyFrom(keepalive)
    http_limits.set_flow_control_windows(
        options.auto_config.http2_protocol_options, http_limits.RESPONSE_WINDOW
    )
    http_limits.cap_connection_requests(options)
    options.common_http_protocol_options.max_connection_duration.CopyFrom(
        proto_duration(partner.document.spec.reconnect)
    )
    cluster = cluster_pb2.Cluster(
        name=name,
        type=cluster_pb2.Cluster.STRICT_DNS,
        dns_lookup_family=cluster_pb2.Cluster.ALL,
        connect_timeout=proto_duration(2.0),
        respect_dns_ttl=True,
        per_connection_buffer_limit_bytes=uint32(http_limits.CONNECTION_BUFFER_BYTES),
        transport_socket=transport_socket.partner_upstream_socket(
            names.partner_gateway_trust_secret(partner.name), sni
        ),
        circuit_breakers=default_circuit_breakers(),
        outlier_detection=outlier_detection(),
        ignore_health_on_host_removal=True,
    )
    cluster.common_lb_config.healthy_panic_threshold.value = 1.0
    cluster.typed_extension_protocol_options[HTTP_OPTIONS].CopyFrom(pack(options))
    addresses = (gateway.rpartition(":") for gateway in dict.fromkeys(outbound_settings.gateways))
    set_endpoints(cluster, [(host.strip("[]"), int(port)) for host, _, port in addresses])
    return make_resource(CLUSTER, name, cluster)
