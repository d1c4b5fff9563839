# SPDX-License-Identifier: Apache-2.0
"""Builds the tcp_proxy listeners and filter chains of TCP and TLS services.

The first gateway selects the service by port or SNI, and the next gateway by SNI. Each port has its own
listener and each SNI its own filter chain, so changing one service drains no other. The ingress listener has
one wildcard filter chain that does not depend on services. Agents divide the chains further
(gtm.xds.resources.listener.tcp_sessions).
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache

import msgspec
from envoy.config.core.v3 import backoff_pb2, base_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.listener.v3.listener_components_pb2 import Filter, FilterChain, FilterChainMatch
from envoy.extensions.filters.network.rbac.v3 import rbac_pb2
from envoy.extensions.filters.network.tcp_proxy.v3 import tcp_proxy_pb2
from envoy.type.v3 import hash_policy_pb2
from google.protobuf.message import Message

from gtm.model.caller_checks import at_gateway, for_checked_connection
from gtm.model.connection_access import OTHER_WORKLOADS, assume_identity
from gtm.model.security import ALWAYS, NEVER, AccessPolicy, ServiceSecurity, negate_condition
from gtm.model.telemetry import WorkloadMode
from gtm.model.traffic import Destination
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service, ServiceKeyAndPortId
from gtm.xds.resource import LISTENER, Resource, make_resource, resource_from_bytes
from gtm.xds.resources import names, wildcard_hosts
from gtm.xds.resources.cluster.clusters import local_cluster_name
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.http_filters import jwt_authn_rbac, peer_rbac
from gtm.xds.resources.listener import http_limits
from gtm.xds.resources.listener._caller_chains import (
    IDENTITY_METADATA,
    match_caller,
    relay_caller,
    require_certificate,
    state_filter,
)
from gtm.xds.resources.listener._source_blocks import DESTINATION_RULE_PREFIX
from gtm.xds.resources.listener._tcp_admission import (
    FirstGateway,
    decide,
    for_route,
    has_checked_chain,
    tests_identities,
)
from gtm.xds.resources.listener._tcp_routes import route_matches
from gtm.xds.resources.proto import pack, proto_duration, uint32
from gtm.xds.resources.single_active import forwarded_tcp_name
from gtm.xds.resources.telemetry import access_logs_metrics
from gtm.xds.resources.telemetry._istio_labels import SETTINGS_CHAIN, TcpMetricSettings
from gtm.xds.resources.tls import transport_socket

CONNECT_ATTEMPTS = 12
"""Enough for a few endpoints to fail twice each and be ejected, so that the next priority is tried."""

GTM_FILTER_PREFIX = "gtm."
"""The name prefix of gtm's filters. An EnvoyFilter that matches Envoy's standard names skips them."""

BLACKHOLE_CLUSTER = "-"
"""An Envoy cluster that never exists. A connection routed to it is closed."""

_DENY_ALL, _NO_SECURITY = ServiceSecurity(allow=()), ServiceSecurity()
_PoliciesByPort = Mapping[ServiceKeyAndPortId, ServiceSecurity]


@dataclass(frozen=True, slots=True, kw_only=True)
class TcpListenerParts:
    """A service's dedicated listener, and its filter chains for shared listeners as serialised Listeners."""

    dedicated_listener: Resource | None = None
    egress_listener_fragment: bytes = b""
    public_listener_fragment: bytes = b""
    ingress_listener_fragment: bytes = b""
    identity_fragments: Mapping[str, bytes] = field(default_factory=dict, hash=False)
    """The egress listener's chains for callers with a certificate, by the gateway's SPIFFE ID."""
    by_gateway: Mapping[str, TcpListenerParts] = field(default_factory=dict, hash=False)
    """The parts for each gateway that the policies single out, by its SPIFFE ID."""

    def at(self, gateway_spiffe_id: str) -> TcpListenerParts:
        return self.by_gateway.get(gateway_spiffe_id, self)


def build_tcp_listeners(
    service: Service, port: ServicePortConfig, gateway_spiffe_ids: Collection[str]
) -> TcpListenerParts:
    """Build a port's listener and filter chains for all clusters.

    `gateway_spiffe_ids` are the allowed gateways.
    """
    subsets = ("", *port.backend.subset_names)
    ingress_chains = []
    if port.protocol != "http" and port.security.connections.has_access_policies:
        ingress_chains += [
            chain
            for subset in subsets
            for chain in _authorized_ingress_chains(service, port, subset, gateway_spiffe_ids)
        ]
    for subset in subsets:
        if passes_tls_through(service, port, subset):
            ingress_chains.append(_passthrough_chain(service, port, subset))
    ingress_chains += _metric_settings(service, port, WorkloadMode.SERVER)
    shared = TcpListenerParts(
        ingress_listener_fragment=_serialise_chains(*ingress_chains),
        identity_fragments=dict(_identity_fragments(service, port, gateway_spiffe_ids)),
    )
    policies = [port.security.connections, *dict(service.destinations.connection_security).values()]
    policies.append(port.security.ingress_gateway_connections)
    variants: dict[tuple[ServiceSecurity, ...], TcpListenerParts] = {}

    def parts_at(gateway: str) -> TcpListenerParts:
        if (variant := tuple(at_gateway(security, gateway) for security in policies)) not in variants:
            variants[variant] = _with_first_gateway(shared, service, port, gateway)
        return variants[variant]

    default = parts_at("")
    if not any(map(tests_identities, policies)):
        return default
    return replace(default, by_gateway={gateway: parts_at(gateway) for gateway in gateway_spiffe_ids})


def _with_first_gateway(
    parts: TcpListenerParts, service: Service, port: ServicePortConfig, gateway_spiffe_id: str
) -> TcpListenerParts:
    """Add the listener and chains that callers without a certificate use at one cluster's gateways."""
    local = FirstGateway(gateway_spiffe_id, service.callers.workload_trust)
    egress_chains, public_chains = [], []
    if port.protocol == "tls" and "egress" not in port.listeners_without_sni:
        egress_chains = _routing_chains(service, port, service.hosts.domains, local)
    if port.protocol == "tls" and port.is_public and "public" not in port.listeners_without_sni:
        public_chains = _routing_chains(
            service, port, service.hosts.public, local._replace(is_public_listener=True)
        )
    return replace(
        parts,
        dedicated_listener=_port_listener(service, port, local) if port.gateway_port else None,
        egress_listener_fragment=_serialise_chains(*egress_chains),
        public_listener_fragment=_serialise_chains(*public_chains),
    )


def passes_tls_through(service: Service, port: ServicePortConfig, subset: str = "") -> bool:
    """Return whether workload TLS is passed through. It is not if the gateway originates TLS itself."""
    tls = port.backend.endpoint_policy(subset).tls if port.protocol != "tls" else None
    plain_modes = {"DISABLE"} if service.callers.workload_trust is not None else {"DISABLE", "ISTIO_MUTUAL"}
    return port.tls_passthrough and (tls is None or tls.mode in plain_modes)


def with_filter_chains(listener: Resource, listener_fragments: Iterable[bytes]) -> Resource:
    """Return a shared listener with more SNI filter chains. Concatenating serialised messages merges them."""
    # Join the parts first, so that an agent that assembles the same listener computes the same version.
    return resource_from_bytes(LISTENER, listener.name, b"".join([listener.body, *listener_fragments]))


def _serialise_chains(*chains: FilterChain) -> bytes:
    body: bytes = listener_pb2.Listener(filter_chains=chains).SerializeToString(deterministic=True)
    return body


def _port_listener(service: Service, port: ServicePortConfig, local: FirstGateway) -> Resource:
    """Build a service's dedicated listener. The IP address is a placeholder, but the port is real."""
    name = names.port_listener(port.gateway_port)
    listener = listener_pb2.Listener(
        name=name,
        address=socket_address("0.0.0.0", port.gateway_port),  # noqa: S104  # the agent binds it
        filter_chains=_routing_chains(
            service, port, ("",), local._replace(is_public_listener=port.is_public)
        ),
        per_connection_buffer_limit_bytes=uint32(http_limits.CONNECTION_BUFFER_BYTES),
        # Tells the agent whether the port is public or only for local callers.
        traffic_direction=base_pb2.INBOUND if port.is_public else base_pb2.OUTBOUND,
        drain_type=listener_pb2.Listener.MODIFY_ONLY,
    )
    return make_resource(LISTENER, name, listener)


def _routing_chains(
    service: Service, port: ServicePortConfig, sni_names: Sequence[str], gateway: FirstGateway
) -> list[FilterChain]:
    """Build the chains of callers without a certificate, for these server names ("" means no SNI)."""
    denied_ports, is_public_listener = service.destinations.closed_ports, gateway.is_public_listener
    if is_public_listener and sni_names != ("",):
        # No local caller uses these chains, and STRICT does not apply to public clients.
        denied_ports = frozenset(
            key
            for key, access in service.destinations.identity_ports
            if OTHER_WORKLOADS not in dict(access.callers)
        )
    bound = {key: gateway.bind(security) for key, security in _policies_by_port(service, port).items()}
    own = bound[service.key, port.id] = _bind_dialled_port(port, gateway)
    bound |= dict.fromkeys(denied_ports, _DENY_ALL)
    chains: list[FilterChain] = []
    for match, rule in route_matches(service, port, sni_names, is_public_listener=is_public_listener):
        destinations, security = _admitted_route((service.key, port.id), rule.destinations, bound)
        if is_public_listener:
            rules = (policy for policy in security.deny if policy.name.startswith(DESTINATION_RULE_PREFIX))
            security = replace(own, deny=(*own.deny, *rules))
        filters = [
            *_rbac_filters(security),
            *_wildcard_filters(service, port, destinations),
            _proxy_to_destinations(service, port, destinations, is_public_listener=is_public_listener),
        ]
        name = f"{_chain_label(service, port)} {len(chains)}"
        chains.append(FilterChain(name=name, filter_chain_match=match, filters=filters))
    return [*chains, *_metric_settings(service, port, WorkloadMode.CLIENT)] if chains else []


def _bind_dialled_port(port: ServicePortConfig, gateway: FirstGateway) -> ServiceSecurity:
    """Return the port's own policies. An external client must also pass those of the ingress gateway."""
    own = gateway.bind(port.security.connections)
    admitted = gateway.bind(port.security.ingress_gateway_connections).admission
    if not gateway.is_public_listener or admitted == ALWAYS:
        return own
    return replace(own, deny=(AccessPolicy("ingress gateway", negate_condition(admitted)), *own.deny))


def _metric_settings(
    service: Service, port: ServicePortConfig, mode: WorkloadMode, trust_domain: str = ""
) -> Iterator[FilterChain]:
    """Yield a chain that matches no connection, and that asks the agent to add the port's metrics.

    Loggers in the real chains would end the sessions of a sidecar whose running pod keeps an old bootstrap.
    Only the agent knows whether an Envoy has them.
    """
    if reporters := service.telemetry.of(mode).connection_metrics:
        callers = access.named_callers if (access := service.identity_access(port)) else ()
        settings = TcpMetricSettings(
            service=str(service.key), reporters=reporters, callers=callers, trust_domain=trust_domain
        )
        proxy = tcp_proxy_pb2.TcpProxy(stat_prefix="unused", cluster=BLACKHOLE_CLUSTER)
        chain = FilterChain(filters=[_gtm_network_filter("unused", proxy)])
        chain.filter_chain_match.transport_protocol = f"metrics|{service.key}|{port.number}|{trust_domain}"
        chain.metadata.filter_metadata[SETTINGS_CHAIN]["json"] = msgspec.json.encode(settings).decode()
        yield chain


def _identity_fragments(
    service: Service, port: ServicePortConfig, gateway_spiffe_ids: Collection[str]
) -> Iterator[tuple[str, bytes]]:
    """Yield each gateway's chains for callers with a certificate. They differ if a rule names a cluster."""
    if service.identity_access(port) is None:
        return
    used = {(target.service, target.port.number) for rule in port.tcp_routes for target in rule.destinations}
    used.add((service.key, port.id))
    accesses = [(key, access) for key, access in service.destinations.identity_ports if key in used]
    policies = _policies_by_port(service, port)
    fragments: dict[tuple[object, ...], bytes] = {}
    for gateway in gateway_spiffe_ids:
        admitted = {
            key: {caller: dict(access.callers)[caller] for caller in sorted(access.admitted_at(gateway))}
            for key, access in accesses
        }
        rules = [*policies.values(), *(rule for callers in admitted.values() for rule in callers.values())]
        variant = (*map(tuple, admitted.values()), *(at_gateway(security, gateway) for security in rules))
        if variant not in fragments:
            first = FirstGateway(gateway, service.callers.workload_trust)
            fragments[variant] = _serialise_chains(*_identity_chains(service, port, admitted, first))
        settings = _metric_settings(service, port, WorkloadMode.CLIENT, trust_domain=gateway.split("/")[2])
        yield gateway, fragments[variant] + _serialise_chains(*settings)


def _identity_chains(
    service: Service,
    port: ServicePortConfig,
    admitted: Mapping[ServiceKeyAndPortId, Mapping[str, ServiceSecurity]],
    gateway: FirstGateway,
) -> Iterator[FilterChain]:
    """A denied caller also completes its handshake, so that logs and metrics can name it."""
    sni_names = service.hosts.domains[:1] if port.protocol == "tls" else ("",)
    for caller in sorted({OTHER_WORKLOADS}.union(*admitted.values())):
        policies = _policies_by_port(service, port)
        bound = {key: gateway.bind(security) for key, security in policies.items()}
        for key in service.destinations.closed_ports:
            callers = admitted.get(key, {})
            policies[key] = callers.get(caller, callers.get(OTHER_WORKLOADS, _DENY_ALL))
            bound[key] = at_gateway(policies[key], gateway.spiffe_id)
        is_denied = bound[service.key, port.id].admission == NEVER
        for index, (match, rule) in enumerate(
            route_matches(service, port, sni_names, is_public_listener=False)
        ):
            # Envoy matches the destination address before the SNI, so it would capture other services' calls.
            if match.prefix_ranges:
                continue
            routed = [Destination(service=None)] if is_denied else rule.destinations
            destinations, security = _admitted_route((service.key, port.id), routed, bound)
            proxy = _proxy_to_destinations(service, port, destinations, is_public_listener=False)
            chain = FilterChain(
                name=f"{_chain_label(service, port)} from {caller or 'other workloads'} {index}",
                filter_chain_match=match,
                filters=[proxy],
            )
            require_certificate(chain, names.tcp_host(service.key, port.number), caller)
            for address_rules in _rbac_filters(security):
                chain.filters.insert(0, address_rules)  # Agents divide a chain by its first RBAC filter.
            match_caller(chain, caller)
            if caller != OTHER_WORKLOADS:
                # This replaces the cluster's ALPN, so it must repeat that the address is checked.
                is_checked = gateway.must_vouch(_policies_of(destinations, policies))
                relay_caller(chain, port, caller, is_checked=is_checked)
            yield chain


def _chain_label(service: Service, port: ServicePortConfig) -> str:
    """A new name drains the connections from before `singleActive` was set, which pass through no gate."""
    return service.port_label(port) + (" single-active" if service.single_active else "")


def _wildcard_filters(
    service: Service, port: ServicePortConfig, destinations: Sequence[Destination]
) -> list[Filter]:
    resolver = wildcard_hosts.build_sni_resolver(service, port, destinations)
    return [] if resolver is None else [_gtm_network_filter("sni_dynamic_forward_proxy", resolver)]


def _passthrough_chain(service: Service, port: ServicePortConfig, subset: str) -> FilterChain:
    """Build the filter chain that passes mesh TLS through to an endpoint, matching Istio's SNI format."""
    key = service.key
    hosts = (
        *service.hosts.domains,
        *(f"{key.name}.{key.namespace}.svc{suffix}" for suffix in ("", ".cluster.local")),
    )
    return FilterChain(
        name=f"passthrough {_chain_label(service, port)}" + (f" {subset}" if subset else ""),
        filter_chain_match=FilterChainMatch(
            server_names=[f"outbound_.{port.number}_.{subset}_.{host}" for host in hosts],
            transport_protocol="tls",
        ),
        filters=[
            *_rbac_filters(port.security.connections.for_clients()),
            _proxy_to_local(service, port, subset),
        ],
    )


def _authorized_ingress_chains(
    service: Service, port: ServicePortConfig, subset: str, gateway_spiffe_ids: Collection[str]
) -> Iterable[FilterChain]:
    """Build dedicated versions of the wildcard ingress chain for a service with authorization policies."""
    host = names.tcp_host(service.key, port.number, subset)
    access = service.identity_access(port)
    callers = dict(access.callers) if access else {OTHER_WORKLOADS: port.security.connections}
    for sni in (host, forwarded_tcp_name(host)) if service.single_active else (host,):
        for caller in sorted({OTHER_WORKLOADS, *callers}):
            security = callers.get(caller, _DENY_ALL)
            if caller != OTHER_WORKLOADS and sni != host:
                # The peer is not the caller's gateway, and has already checked the caller's cluster.
                security = assume_identity(security, is_favourable=True)
            cluster = names.local_tcp_name(sni) if caller in callers else BLACKHOLE_CLUSTER
            for is_checked in (False, True) if has_checked_chain(security) else (False,):
                rbac = jwt_authn_rbac.build_network_rbac(
                    for_checked_connection(security) if is_checked else security
                )
                proxy = _tcp_proxy_config(str(service.key), cluster)
                filters = [_gtm_network_filter("rbac", rbac), _gtm_network_filter("tcp_proxy", proxy)]
                chain = _peer_gateway_chain(sni, gateway_spiffe_ids, filters)
                if access and caller in callers:
                    chain.metadata.filter_metadata.get_or_create(IDENTITY_METADATA)
                if caller != OTHER_WORKLOADS:
                    chain.name = f"{service.key} {sni} from {caller}"
                chain.name += " checked" if is_checked else ""
                match_caller(chain, caller, is_checked=is_checked)
                # Only a single-active service's ingress listener forwards connections.
                relay_caller(chain, port, caller, is_checked=is_checked and service.single_active)
                yield chain


@lru_cache(maxsize=2)
def wildcard_ingress_chain(gateway_spiffe_ids: tuple[str, ...]) -> bytes:
    """Serialise the wildcard filter chain for peer gateways. The SNI names the local Envoy cluster.

    Only exported services have such a cluster. Any other name closes the connection.
    """
    cluster = names.local_tcp_name("%REQUESTED_SERVER_NAME%")
    filters = [
        state_filter(f"{GTM_FILTER_PREFIX}set_filter_state", "envoy.tcp_proxy.cluster", cluster),
        _gtm_network_filter("tcp_proxy", _tcp_proxy_config("arriving", BLACKHOLE_CLUSTER)),
    ]
    return (
        _serialise_chains(_peer_gateway_chain(f"*.{names.TCP_DOMAIN}", gateway_spiffe_ids, filters))
        if gateway_spiffe_ids
        else b""
    )


def _peer_gateway_chain(
    server_name: str, gateway_spiffe_ids: Collection[str], filters_after_rbac: list[Filter]
) -> FilterChain:
    access = rbac_pb2.RBAC(
        stat_prefix=peer_rbac.TCP_STAT_PREFIX, **peer_rbac.allow_only_identities(gateway_spiffe_ids)
    )
    return FilterChain(
        name=server_name,
        filter_chain_match=FilterChainMatch(server_names=[server_name]),
        transport_socket=transport_socket.tcp_ingress_downstream_socket(),
        transport_socket_connect_timeout=proto_duration(5.0),
        filters=[_gtm_network_filter("rbac", access), *filters_after_rbac],
    )


def _rbac_filters(security: ServiceSecurity) -> list[Filter]:
    if not security.has_access_policies:
        return []
    return [_gtm_network_filter("rbac", jwt_authn_rbac.build_network_rbac(security))]


def _policies_by_port(
    service: Service, port: ServicePortConfig
) -> dict[ServiceKeyAndPortId, ServiceSecurity]:
    """Return the policies of the dialled port and of its routes' destinations."""
    return {
        **dict(service.destinations.connection_security),
        (service.key, port.id): port.security.connections,
    }


def _policies_of(destinations: Iterable[Destination], policies: _PoliciesByPort) -> list[ServiceSecurity]:
    return [policies.get((to.service, to.port.number), _NO_SECURITY) for to in destinations if to.service]


def _admitted_route(
    dialled_port: ServiceKeyAndPortId, destinations: Sequence[Destination], bound: _PoliciesByPort
) -> tuple[list[Destination], ServiceSecurity]:
    """Return the destinations with the black hole in place of the denied ones, and the rules for RBAC."""
    dialled = bound[dialled_port].admission
    conditions = {
        _destination_cluster(target): bound.get((target.service, target.port.number), _NO_SECURITY).admission
        for target in destinations
        if target.service
    }
    denied = decide({name: for_route(dialled, own) for name, own in conditions.items()}).denied_clusters
    admitted = [
        replace(target, service=None) if _destination_cluster(target) in denied else target
        for target in destinations
    ]
    # Changing a filter chain closes its connections, so omit the rules that would deny nobody else.
    rules = tuple(
        AccessPolicy(DESTINATION_RULE_PREFIX + name, negate_condition(own))
        for name, own in conditions.items()
        if name not in denied and own not in (ALWAYS, dialled)
    )
    own_rules = _NO_SECURITY if dialled in (ALWAYS, NEVER) else bound[dialled_port]
    return admitted, replace(own_rules, deny=(*own_rules.deny, *rules))


def _proxy_to_local(service: Service, port: ServicePortConfig, subset: str) -> Filter:
    proxy = _tcp_proxy_config(str(service.key), local_cluster_name(service, port, subset))
    _set_idle_timeout(proxy, port)
    return _gtm_network_filter("tcp_proxy", proxy)


def _set_idle_timeout(proxy: tcp_proxy_pb2.TcpProxy, port: ServicePortConfig) -> None:
    """Only a session's first gateway limits its idle time, so the limit is the same on every path."""
    pool = port.backend.endpoint_policy().connection_pool
    if pool is not None and pool.tcp is not None and pool.tcp.idle_timeout is not None:
        proxy.idle_timeout.CopyFrom(proto_duration(pool.tcp.idle_timeout))


def _proxy_to_destinations(
    service: Service,
    port: ServicePortConfig,
    destinations: Sequence[Destination],
    *,
    is_public_listener: bool,
) -> Filter:
    proxy = _tcp_proxy_config(str(service.key), "")
    listener = names.ListenerName.PUBLIC if is_public_listener else names.ListenerName.EGRESS
    proxy.access_log.extend(
        access_logs_metrics.connection_logs(
            service.port_label(port), service.telemetry.of(WorkloadMode.CLIENT), listener
        )
    )
    destinations = [wildcard_hosts.restrict_destination(target, service, port) for target in destinations]
    cluster_weights = [(_destination_cluster(target), target.weight) for target in destinations]
    if len(cluster_weights) == 1:
        proxy.cluster = cluster_weights[0][0]
    else:
        for name, weight in cluster_weights:
            proxy.weighted_clusters.clusters.add(name=name, weight=weight)
    pool = port.backend.endpoint_policy().connection_pool
    tcp = pool.tcp if pool is not None else None
    _set_idle_timeout(proxy, port)
    if tcp is not None and tcp.max_connection_duration:
        proxy.max_downstream_connection_duration.CopyFrom(proto_duration(tcp.max_connection_duration))
    if port.backend.consistent_hash() is not None:
        source = hash_policy_pb2.HashPolicy.SourceIp()
        proxy.hash_policy.append(hash_policy_pb2.HashPolicy(source_ip=source))
    return _gtm_network_filter("tcp_proxy", proxy)


def _destination_cluster(destination: Destination) -> str:
    if destination.service is None:
        return BLACKHOLE_CLUSTER
    return names.egress_cluster(destination.service, destination.subset, destination.port.number)


def _tcp_proxy_config(stat_prefix: str, envoy_cluster_name: str) -> tcp_proxy_pb2.TcpProxy:
    return tcp_proxy_pb2.TcpProxy(
        stat_prefix=stat_prefix,
        cluster=envoy_cluster_name,
        max_connect_attempts=uint32(CONNECT_ATTEMPTS),
        # The backoff gives an ejection time to take effect before the next attempt.
        backoff_options=backoff_pb2.BackoffStrategy(
            base_interval=proto_duration(0.01), max_interval=proto_duration(0.1)
        ),
    )


def _gtm_network_filter(name_suffix: str, config: Message) -> Filter:
    return Filter(name=GTM_FILTER_PREFIX + name_suffix, typed_config=pack(config))
