# SPDX-License-Identifier: Apache-2.0
"""The released `ServicePolicy` and its functions, on top of gtm.xds.ir.

Only gtm.compat and its alias table refer to them.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from operator import attrgetter
from typing import TypeVar

from envoy.config.route.v3.route_components_pb2 import Route, VirtualHost
from envoy.extensions.filters.network.sni_dynamic_forward_proxy.v3 import sni_dynamic_forward_proxy_pb2
from envoy.extensions.upstreams.http.v3.http_protocol_options_pb2 import HttpProtocolOptions

from gtm.model.document import GlobalService
from gtm.model.document.external_service import ExternalEndpoints, ExternalHostService
from gtm.model.document.istio.destination_rule import MergedTrafficPolicy
from gtm.model.document.istio.traffic_policy import ConsistentHashPart, EndpointPolicyPart
from gtm.model.document.resilience import AdaptiveConcurrency, ServiceRetryBudget
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.rate_limit import RateLimitListener, ServiceRateLimits
from gtm.model.security import ServiceSecurity
from gtm.model.telemetry import ServiceTelemetry
from gtm.model.traffic import ConnectionRule, Destination, HostRules, HttpRoutingRule, Session
from gtm.model.workload_identity import WorkloadTrust
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo
from gtm.xds.ir.port import BackendSettings, PortProxyMode, Security, ServicePortConfig, ServiceTimeouts
from gtm.xds.ir.service import (
    CallerIdentification,
    DestinationServiceSettings,
    Service,
    ServiceHostNames,
    ServiceKeyAndPortId,
    SessionPersistence,
)
from gtm.xds.resource import Resource
from gtm.xds.resources import wildcard_hosts
from gtm.xds.resources.cluster.clusters import build_egress_and_local_clusters, local_cluster_name
from gtm.xds.resources.http_filters import cors, fault
from gtm.xds.resources.http_filters import security as security_filter
from gtm.xds.resources.http_filters.feature import HostContext
from gtm.xds.resources.http_filters.rbac_rewrites import UNCHANGED, RequestRewrite
from gtm.xds.resources.listener.tcp_proxy import TcpListenerParts, build_tcp_listeners, passes_tls_through
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route import session_affinity
from gtm.xds.resources.route.virtual_hosts import VirtualHosts, build_virtual_hosts
from gtm.xds.resources.session_policies import add_session_persistence
from gtm.xds.service_policies import PORT_PROTOCOLS, build_timeouts, translate_services

_Ir = TypeVar("_Ir")
_SERVICE_FIELDS = {
    "service": "key",
    "domains": "hosts.domains",
    "public_domains": "hosts.public",
    "guests": "hosts.attached",
    "strays": "hosts.without_backend",
    "identity": "callers.workload_trust",
    "partners": "callers.partner_ids",
    "localities": "callers.client_localities",
    "elsewhere": "destinations.security",
    "by_port": "destinations.security_by_cluster",
    "copied": "destinations.mirror_security",
    "hashes": "destinations.consistent_hashes",
    "patience": "destinations.timeouts",
    "closed": "destinations.closed_ports",
    "limits": "rate_limits",
    "telemetry": "telemetry",
    "sessions": "session_persistence.sessions",
    "session_clusters": "session_persistence.clusters",
    "longest_s": "longest_route_timeout_s",
    "forwarded_ports": "wildcard_target_ports",
    "numbered": "has_multi_port_endpoints",
}
"""Where each field of `ServicePolicy` is in a `Service`."""
_PORT_FIELDS = {
    "port": "number",
    "speaks": "protocol",
    "further": "is_additional",
    "listens_at": "gateway_port",
    "unnamed": "listeners_without_sni",
    "passes": "tls_passthrough",
    "traffic": "http_routes",
    "ways": "tcp_routes",
    "waits": "timeouts",
    "fail_open": "backend.fail_open",
    "http2": "backend.use_http2",
    "treatment": "backend.traffic_policy",
    "retry_budget": "backend.retry_budget",
    "adaptive_concurrency": "backend.adaptive_concurrency",
    "outside": "backend.external_endpoints",
    "security": "security.requests",
    "connections": "security.connections",
    "entrance": "security.ingress_gateway",
    "plaintext": "security.accepts_plaintext",
}
"""Where each of the other fields is in a `ServicePortConfig`."""
_NESTED_TYPES: Mapping[str, Callable[..., object]] = {
    "hosts": ServiceHostNames,
    "callers": CallerIdentification,
    "destinations": DestinationServiceSettings,
    "session_persistence": SessionPersistence,
    "backend": BackendSettings,
    "security": Security,
}


@dataclass(frozen=True, kw_only=True)
class ServicePolicy:
    """The settings of one service port. The first port's policy holds the other ports in `others`."""

    service: ServiceKey
    domains: tuple[str, ...]
    public_domains: tuple[str, ...] = ()
    guests: tuple[str, ...] = ()
    strays: frozenset[str] = frozenset()
    fail_open: bool = True
    http2: bool = False
    speaks: PortProxyMode = "http"
    port: int = 80
    listens_at: int = 0
    further: bool = False
    numbered: bool = False
    unnamed: frozenset[RateLimitListener] = frozenset()
    passes: bool = False
    waits: ServiceTimeouts = ServiceTimeouts()
    retry_budget: ServiceRetryBudget | None = None
    adaptive_concurrency: AdaptiveConcurrency | None = None
    patience: tuple[tuple[ServiceKeyAndPortId, ServiceTimeouts], ...] = ()
    localities: tuple[str, ...] = ()
    outside: ExternalEndpoints | None = None
    treatment: MergedTrafficPolicy = MergedTrafficPolicy()
    security: ServiceSecurity = ServiceSecurity()
    entrance: ServiceSecurity = ServiceSecurity()
    elsewhere: tuple[tuple[ServiceKey, ServiceSecurity], ...] = ()
    copied: tuple[tuple[ServiceKey, ServiceSecurity], ...] = ()
    by_port: tuple[tuple[str, ServiceSecurity], ...] = ()
    hashes: tuple[tuple[str, ConsistentHashPart], ...] = ()
    limits: ServiceRateLimits = ServiceRateLimits()
    connections: ServiceSecurity = ServiceSecurity()
    traffic: tuple[HostRules, ...] = ()
    ways: tuple[ConnectionRule, ...] = ()
    longest_s: float | None = None
    telemetry: ServiceTelemetry = ServiceTelemetry()
    partners: tuple[str, ...] = ()
    plaintext: bool = False
    others: tuple["ServicePolicy", ...] = ()
    forwarded_ports: tuple[tuple[int, int], ...] = ()
    sessions: tuple[Session, ...] = ()
    session_clusters: tuple[str, ...] = ()
    identity: WorkloadTrust | None = None
    closed: frozenset[ServiceKeyAndPortId] = frozenset()

    @cached_property
    def ir(self) -> Service:
        ports = tuple(_to_ir(ServicePortConfig, policy, _PORT_FIELDS) for policy in (self, *self.others))
        return _to_ir(partial(Service, ports=ports), self, _SERVICE_FIELDS)

    # These let a policy replace a `Service` in the released functions that kept their names.
    key = property(lambda self: self.service)
    hosts = property(lambda self: self.ir.hosts)
    ports = property(lambda self: self.ir.ports)
    session_persistence = property(lambda self: self.ir.session_persistence)

    def with_ports(self, ports: Iterable[ServicePortConfig]) -> "ServicePolicy":
        return _from_ir(self.ir.with_ports(ports))

    beyond = property(lambda self: self.ports[0].id)
    subsets = property(lambda self: self.ports[0].backend.subset_names)
    label = property(lambda self: self.ir.port_label(self.ports[0]))
    only_http = property(lambda self: self.ir.is_http_only)
    has_connections = property(lambda self: self.ports[0].proxies_connections)
    takes_plaintext = property(lambda self: self.ir.accepts_plaintext)
    fails_closed = property(lambda self: self.ir.is_port_closed(self.ports[0]))
    has_security_policy = property(lambda self: security_filter.has_security_policy(*_unpack(self)))
    has_uniform_security = property(lambda self: security_filter.has_uniform_security(self.ir))
    public_jwt_policies = property(lambda self: security_filter.public_jwt_policies(self.ir))

    @property
    def astray(self) -> "ServicePolicy":
        bare = replace(
            self, security=ServiceSecurity(), limits=ServiceRateLimits(), telemetry=ServiceTelemetry()
        )
        return replace(bare, elsewhere=(*self.elsewhere, (self.service, self.security)))

    def timeouts_for(self, ways: Iterable[Destination]) -> ServiceTimeouts:
        return self.ir.route_timeouts(self.ir.ports[0], ways)

    def endpoints(self, subset: str = "") -> EndpointPolicyPart:
        return self.ir.ports[0].backend.endpoint_policy(subset)

    def for_clients(
        self, key: ServiceKey | None = None, change: RequestRewrite = UNCHANGED, cluster: str = ""
    ) -> ServiceSecurity:
        return security_filter.outbound_security(_context(self, ListenerName.PUBLIC), key, change, cluster)

    def for_callers(
        self, key: ServiceKey | None = None, change: RequestRewrite = UNCHANGED, cluster: str = ""
    ) -> ServiceSecurity:
        return security_filter.outbound_security(_context(self, ListenerName.EGRESS), key, change, cluster)

    def may_mirror_public(self, to: ServiceKey, ways: Collection[ServiceKey]) -> bool:
        return security_filter.may_mirror(_context(self, ListenerName.PUBLIC), to, ways)

    def may_mirror_egress(self, to: ServiceKey, ways: Collection[ServiceKey]) -> bool:
        return security_filter.may_mirror(_context(self, ListenerName.EGRESS), to, ways)

    def local_cluster(self, subset: str = "") -> str:
        return local_cluster_name(*_unpack(self), subset)

    def passes_through(self, subset: str = "") -> bool:
        return passes_tls_through(*_unpack(self), subset)

    def hash_on(self, subset: str = "") -> ConsistentHashPart | None:
        return self.ir.ports[0].backend.consistent_hash(subset)

    def hash_at(self, cluster: str) -> ConsistentHashPart | None:
        return session_affinity.consistent_hash_of(*_unpack(self), cluster)


def _to_ir(
    ir_type: Callable[..., _Ir], policy: ServicePolicy, ir_path_by_policy_field: Mapping[str, str]
) -> _Ir:
    arguments: dict[str, object] = {}
    nested_arguments: dict[str, dict[str, object]] = {}
    for old_name, path in ir_path_by_policy_field.items():
        parent, _, name = path.rpartition(".")
        target = nested_arguments.setdefault(parent, {}) if parent else arguments
        target[name] = getattr(policy, old_name)
    nested = {name: _NESTED_TYPES[name](**values) for name, values in nested_arguments.items()}
    return ir_type(**arguments, **nested)


def _from_ir(service: Service) -> ServicePolicy:
    shared = {name: attrgetter(path)(service) for name, path in _SERVICE_FIELDS.items()}
    first, *others = (
        ServicePolicy(**shared, **{name: attrgetter(path)(port) for name, path in _PORT_FIELDS.items()})
        for port in service.ports
    )
    return replace(first, others=tuple(others))


def to_policy(service: ServicePolicy | Service) -> ServicePolicy:
    return _from_ir(service) if isinstance(service, Service) else service


def to_service(policy: ServicePolicy | Service) -> Service:
    return policy if isinstance(policy, Service) else policy.ir


class _PolicyView(Mapping[ServiceKey, ServicePolicy]):
    """Converts only the services that are read, so that a lookup does not cost a pass over all of them."""

    def __init__(self, services: Mapping[ServiceKey, Service]) -> None:
        self.services = services

    def __getitem__(self, key: ServiceKey) -> ServicePolicy:
        return to_policy(self.services[key])

    def __iter__(self) -> Iterator[ServiceKey]:
        return iter(self.services)

    def __len__(self) -> int:
        return len(self.services)


def to_policies(services: Mapping[ServiceKey, Service]) -> Mapping[ServiceKey, ServicePolicy]:
    return _PolicyView(services)


def to_services(policies: Mapping[ServiceKey, ServicePolicy]) -> Mapping[ServiceKey, Service]:
    if isinstance(policies, _PolicyView):
        return policies.services
    return {key: to_service(policy) for key, policy in policies.items()}


def _unpack(policy: ServicePolicy | Service) -> tuple[Service, ServicePortConfig]:
    service = to_service(policy)
    return service, service.ports[0]


def _context(policy: ServicePolicy, listener: ListenerName) -> HostContext:
    return HostContext(listener, *_unpack(policy))


def partial_service_policy(
    document: GlobalService,
    hosts: tuple[str, ...],
    localities: tuple[str, ...] = (),
    taken: Collection[int] = (),
) -> partial[ServicePolicy]:
    """Start a ServicePolicy from a GlobalService that owns `hosts`. Other services own the `taken` ports."""
    port = document.spec.ports[0]
    return partial(
        ServicePolicy,
        service=document.service,
        domains=(*document.inner_hosts, *hosts),
        public_domains=hosts,
        fail_open=document.spec.routing.all_down == "failOpen",
        http2=port.protocol in {"GRPC", "HTTP2"},
        speaks=PORT_PROTOCOLS.get(port.protocol, "http"),
        port=port.port,
        passes=bool(document.spec.passthrough),
        listens_at=port.dedicated_gateway_port if port.dedicated_gateway_port not in taken else 0,
        waits=build_timeouts(document),
        retry_budget=document.spec.retry_budget,
        adaptive_concurrency=document.spec.adaptive_concurrency,
        localities=localities if hosts else (),
        outside=document.sites[port.port] if isinstance(document, ExternalHostService) else None,
    )


def read_policies(
    world: World, localities: tuple[str, ...] = (), memo: Memo | None = None
) -> tuple[list[ServicePolicy], list[str]]:
    services, conflicts = translate_services(world, localities, memo)
    return list(map(_from_ir, services)), conflicts


def add_sessions(
    policies: Mapping[ServiceKey, ServicePolicy],
    traffic: Mapping[ServiceKey, tuple[HostRules, ...]],
    clusters: Iterable[ClusterName],
    memo: Memo,
) -> Mapping[ServiceKey, ServicePolicy]:
    changed = add_session_persistence(to_services(policies), traffic, clusters, memo)
    return {key: _from_ir(service) for key, service in changed.items()}


def virtual_hosts(policy: ServicePolicy) -> VirtualHosts:
    return build_virtual_hosts(to_service(policy))


def egress_and_local_clusters(
    policy: ServicePolicy, peers: Sequence[ClusterName], subset: str = ""
) -> tuple[Resource, Resource]:
    return build_egress_and_local_clusters(*_unpack(policy), peers, subset)


def build_tcp_listener_parts(policy: ServicePolicy, callers: Collection[str]) -> TcpListenerParts:
    return build_tcp_listeners(*_unpack(policy), callers)


def hash_outbound(host: VirtualHost, policy: ServicePolicy) -> None:
    session_affinity.configure_virtual_host(host, _context(policy, ListenerName.EGRESS))


def hash_inbound(host: VirtualHost, policy: ServicePolicy) -> None:
    session_affinity.configure_virtual_host(host, _context(policy, ListenerName.INGRESS))


def confine_destination(way: Destination, policy: ServicePolicy, *, is_egress: bool = True) -> Destination:
    return wildcard_hosts.restrict_destination(way, *_unpack(policy), is_egress=is_egress)


def confine_rule(rule: HttpRoutingRule, policy: ServicePolicy, *, is_egress: bool) -> HttpRoutingRule:
    return wildcard_hosts.restrict_rule(rule, *_unpack(policy), is_egress=is_egress)


def confine_routes(host: VirtualHost, policy: ServicePolicy) -> None:
    wildcard_hosts.configure_virtual_host(host, _context(policy, ListenerName.EGRESS))


def verify_requested_name(options: HttpProtocolOptions, policy: ServicePolicy, subset: str) -> None:
    wildcard_hosts.use_authority_as_sni(options, *_unpack(policy), subset)


def server_name_resolver(
    policy: ServicePolicy, destinations: Iterable[Destination]
) -> sni_dynamic_forward_proxy_pb2.FilterConfig | None:
    return wildcard_hosts.build_sni_resolver(*_unpack(policy), destinations)


def with_target_filters(resource: Resource) -> Resource:
    """Return the egress listener, which now has the filters for wildcard hosts from the start."""
    return resource


def set_fault_and_cors(rule: HttpRoutingRule, route: Route) -> None:
    fault.configure_route(route, rule)
    cors.configure_route(route, rule)
