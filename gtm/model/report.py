# SPDX-License-Identifier: Apache-2.0
"""The records in which an agent reports its cluster's gateways, endpoint health and load."""

from collections.abc import Iterable
from enum import StrEnum

import msgspec

from gtm.model.check_failure import CheckFailure, stored_failure
from gtm.model.endpoint_labels import EndpointLabels
from gtm.model.envoy_release import EnvoyRelease
from gtm.model.ids import (
    Digest,
    DocumentName,
    EndpointCount,
    GatewayName,
    PortNumber,
    Rfc3339Time,
    Sentence,
    ServiceName,
    SourceName,
    UnixTime,
)
from gtm.model.locality import Coordinates, Locality
from gtm.model.multicluster_service import Export
from gtm.model.single_active import GateReport

MAX_REQUEST_RATE = 1e9
"""Reported rates are capped at this many requests per second."""

SUGGESTED_WORKERS = 2
"""Envoy's worker threads for a gateway that the chart scales by adding pods."""

XdsTypeName = str
"""The last part of an xDS type URL, such as `RouteConfiguration`."""


class GatewayPorts(msgspec.Struct, frozen=True):
    """TCP ports of a gateway's two inbound listeners. 0 means that the listener is not offered."""

    ingress: PortNumber = 0
    """For other clusters."""
    public: PortNumber = 0
    """For clients."""


class GatewayLimits(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A gateway's capacity for traffic from other clusters and external clients. None means unknown."""

    requests_per_second: float | None = None
    """Maximum request rate of both listeners together."""
    megabits_per_second: float | None = None
    """Maximum bandwidth of both listeners together."""


class Gateway(msgspec.Struct, frozen=True, kw_only=True):
    """An Envoy at the cluster's edge, or an external load balancer."""

    name: str
    """Name of the gateway within the cluster."""
    addresses: tuple[str, ...]
    """Addresses at which the gateway is reachable."""
    ports: GatewayPorts
    locality: Locality = Locality()
    limits: GatewayLimits | msgspec.UnsetType = msgspec.UNSET
    connect_only: bool | msgspec.UnsetType = msgspec.UNSET
    """The gateway does not serve `/.gtm/ready`, so witnesses use a TCP health check."""
    routes_by_host: bool | msgspec.UnsetType = msgspec.UNSET
    """The Host alone selects the service at the ingress listener, as in Istio's gateways and Envoy 1.36."""
    public_https: str | msgspec.UnsetType = msgspec.UNSET
    """For which hosts the public listener sees HTTPS: `always`, `acme`, `own-certificate` or `never`.
    Stored reports may lack it."""

    @property
    def is_foreign(self) -> bool:
        """Whether this is an external load balancer that gtm does not configure."""
        return self.connect_only is True


class ClusterProfile(msgspec.Struct, frozen=True, kw_only=True):
    """`clusters/<c>/profile`: the cluster's gateways and coordinates."""

    gateways: tuple[Gateway, ...] = ()
    coordinates: Coordinates | None = None
    kubernetes_uid: str | msgspec.UnsetType = msgspec.UNSET
    """The UID of the namespace kube-system, which changes when the cluster is rebuilt."""
    kept_secrets: tuple[tuple[str, str], ...] | msgspec.UnsetType = msgspec.UNSET
    """Each namespace and secret file outside its directory that its annotations' checks may still send."""
    plaintext_secrets: tuple[tuple[str, str], ...] | msgspec.UnsetType = msgspec.UNSET
    """Each service and secret file that its check may still send in plaintext without a `protocol`."""
    accepts_servers: bool | msgspec.UnsetType = msgspec.UNSET
    """True if the agent uses the Servers resources."""
    tls_only_gateways: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The gateways whose public listener has TLS, no `public_http` port and no trusted proxy."""


class LocalityHealth(msgspec.Struct, frozen=True, kw_only=True):
    """Endpoint counts of one locality and subset. The other counts are disjoint parts of `total`."""

    locality: Locality = Locality()
    subset: str = ""
    """Subset name, or empty for the whole service. An endpoint can be in any number of subsets."""
    total: EndpointCount
    """Total number of endpoints."""
    healthy: EndpointCount
    """Number of healthy endpoints."""
    degraded: EndpointCount = 0
    """Number of degraded endpoints, which are used only when too few are healthy."""
    draining: EndpointCount = 0
    """Number of endpoints that are shutting down and take no new requests."""


class ServicePort(msgspec.Struct, frozen=True, kw_only=True):
    """A named port that the cluster's endpoints serve."""

    name: str
    """Port name, which resources refer to."""
    port: int
    """Port number."""
    protocol: str = "HTTP"
    """Application protocol."""


class FailingEndpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An endpoint that isn't healthy, and why; at most 20 are reported."""

    address: str
    """Address of the endpoint."""
    port: int
    """The port that was probed."""
    reason: str
    """Why the endpoint is unhealthy, as a sentence."""
    failure_kind: str = ""
    """The kind of failure, such as `no-response`. Stored reports may lack it."""

    @property
    def failure(self) -> CheckFailure:
        return stored_failure(self.reason, self.failure_kind)


class ServersReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What an agent did with the servers of a Servers resource."""

    digest: str
    """Identifies the list that is in effect. Empty until each of its servers has been checked."""
    ignored: Sentence = ""
    """Why the agent does not use the list."""
    rejected: tuple[FailingEndpoint, ...] = ()
    """The servers that the agent left out. They are not in the report's counts."""


class Served(msgspec.Struct, frozen=True, kw_only=True):
    """Gateways that have acknowledged routes for the service, by listener."""

    ingress: tuple[GatewayName, ...] = ()
    """For other clusters."""
    public: tuple[GatewayName, ...] = ()
    """For clients."""
    failing_ingress: tuple[GatewayName, ...] | msgspec.UnsetType = msgspec.UNSET
    """Gateways that `ingress` omits only because they fail their agent's check. They are a last resort."""
    failing_public: tuple[GatewayName, ...] | msgspec.UnsetType = msgspec.UNSET
    """The same for `public`."""
    ingress_failed_at_s: float | msgspec.UnsetType = msgspec.UNSET
    """While all gateways with the routes are in `failing_ingress`, the Unix time at which the last failed."""
    public_failed_at_s: float | msgspec.UnsetType = msgspec.UNSET
    """The same for `failing_public`."""


class HttpHost(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A host that an Ingress or HTTPRoute serves at one external load balancer."""

    host: str
    """The host name, which may be a wildcard."""
    gateway: GatewayName
    """The load balancer's name in the cluster's profile, which has its addresses and port."""
    tls: bool = False
    """Whether the object says that this port expects TLS."""
    path: str = ""
    """A path that the host routes to ready pods. Empty for `/`. Stored reports may lack it."""


class BackendHealth(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The pods of a Service that an Ingress or route sends requests to."""

    name: ServiceName
    """The Service's namespace and name."""
    localities: tuple[LocalityHealth, ...] = ()
    """Empty if the Service has no pods, apart from starting and terminating ones."""
    is_optional: bool = False
    """Whether the Service is a canary, solves an ACME challenge, or is new and has not been ready yet.
    It counts only if no other backend does."""


class BackendPath(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A path that leads to a backend. Clusters that name a backend differently still share its path."""

    path: str
    """The path, without a trailing slash or `*`. The root path is empty."""
    backend: ServiceName
    """The Service's namespace and name."""


class HostGroup(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Hosts that have the same load balancers, backends and paths."""

    hosts: tuple[str, ...]
    """The host names, sorted."""
    gateways: tuple[GatewayName, ...] = ()
    """The load balancers' names in the cluster's profile."""
    backends: tuple[ServiceName, ...] = ()
    """Empty if no pods serve the hosts, as with a redirect. They are up while a load balancer is."""
    paths: tuple[BackendPath, ...] = ()
    """The first few paths of each backend, sorted."""


class HostSuccessor(msgspec.Struct, frozen=True, order=True):
    """The namespace that one of a host's objects names as its next owner."""

    host: str
    """The host."""
    namespace: str
    """The namespace that is to own it."""


class UnresolvedParent(msgspec.Struct, frozen=True, order=True):
    """A host that stays at its previous Gateway, because the agent cannot resolve its route's parent."""

    host: str
    """The host."""
    parent: str
    """The parent's kind, namespace and name."""


class Exposure(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How clients reach a service at the cluster's own ingress controllers."""

    since: Rfc3339Time = ""
    """Creation time of the oldest object that exposes the service, in Kubernetes format."""
    hosts: tuple[str, ...] = ()
    """Hosts that the controllers serve, sorted. A wildcard matches one or more labels."""
    ready_http_hosts: tuple[HttpHost, ...] = ()
    """The hosts that have a ready backend, and ready pods behind `/` if they route that path, sorted.
    Witnesses request them in turn."""
    host_groups: tuple[HostGroup, ...] = ()
    """The load balancers and backends of each host. Stored reports may lack this and `backends`."""
    backends: tuple[BackendHealth, ...] = ()
    """The pods of each backend Service, sorted by name."""
    path_only_hosts: tuple[HttpHost, ...] = ()
    """The hosts that can be requested at their `path` but not at `/`, sorted. They are listed apart because
    `ready_http_hosts` promises `/`."""
    successors: tuple[HostSuccessor, ...] = ()
    """From the annotation `gtm.internal/successor`, sorted."""
    unresolved_parents: tuple[UnresolvedParent, ...] = ()
    """The hosts that stay at their previous Gateways, sorted."""


class ServiceReport(msgspec.Struct, frozen=True, kw_only=True):
    """One service in one cluster: `clusters/<c>/services/<ns>/<svc>` in the store."""

    localities: tuple[LocalityHealth, ...] = ()
    ports: tuple[ServicePort, ...] = ()
    served: Served = Served()
    failing: tuple[FailingEndpoint, ...] = ()
    generation: int = 0
    """Generation of the service's source. It increases with each change there."""
    export: Export | msgspec.UnsetType = msgspec.UNSET
    """How the service is exported, if it is a Kubernetes Service."""
    exposure: Exposure | msgspec.UnsetType = msgspec.UNSET
    """The service's hosts in this cluster, if a Kubernetes Ingress or route exposes it."""
    doubt: Sentence | msgspec.UnsetType = msgspec.UNSET
    """Why the health check is currently inconclusive. Its last result stays in effect."""
    gate: GateReport | msgspec.UnsetType = msgspec.UNSET
    """Whether the cluster is open, if the service has `routing.singleActive`."""
    unsupported_check: str | msgspec.UnsetType = msgspec.UNSET
    """For a TCP service, the kind of check that rules out `singleActive: leader`, if any."""
    sidecar_ports: tuple[PortNumber, ...] | msgspec.UnsetType = msgspec.UNSET
    """The service ports that an injected sidecar intercepts at any endpoint that would get traffic."""
    labels: EndpointLabels | msgspec.UnsetType = msgspec.UNSET
    """The endpoints' labels and ports, which policies select by. Stored reports may lack them."""
    servers: ServersReport | msgspec.UnsetType = msgspec.UNSET
    """Set if the agent got registered servers for the service."""

    @property
    def hosts(self) -> tuple[str, ...]:
        """Hosts that the cluster's own ingress controllers serve it under."""
        return self.exposure.hosts if isinstance(self.exposure, Exposure) else ()

    @property
    def service_wide_counts(self) -> tuple[LocalityHealth, ...]:
        """Counts for the whole service (each endpoint once), or by subset if only those are reported."""
        if len(self.localities) == 1:
            return self.localities
        return tuple([health for health in self.localities if not health.subset]) or self.localities

    @property
    def total(self) -> int:
        """Endpoints listed, healthy or not."""
        return sum(health.total for health in self.service_wide_counts)

    @property
    def healthy(self) -> int:
        return sum(health.healthy for health in self.service_wide_counts)

    @property
    def degraded(self) -> int:
        """Number of degraded endpoints, which are used only when no healthy one is left."""
        return sum(health.degraded for health in self.service_wide_counts)


def least_healthy(backends: Iterable[BackendHealth], region: str) -> tuple[LocalityHealth, ...]:
    """Return the counts of the backend with the lowest healthy fraction.

    An empty backend counts as one unhealthy endpoint, so that the cluster remains usable as a last resort.
    Without backends, the load balancer counts as one healthy endpoint.
    """
    counts = [
        backend.localities or (LocalityHealth(locality=Locality(region), total=1, healthy=0),)
        for backend in backends
    ]
    load_balancer = (LocalityHealth(locality=Locality(region), total=1, healthy=1),)
    return min(counts, key=_health_sort_key, default=load_balancer)


def _health_sort_key(localities: tuple[LocalityHealth, ...]) -> tuple[float, int]:
    healthy = sum(count.healthy for count in localities)
    return healthy / max(1, sum(count.total for count in localities)), healthy


class EndpointAddress(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A ready endpoint. `hostname` is its name within the service and cluster, a DNS label."""

    address: str
    hostname: str


class HeadlessEndpointShard(msgspec.Struct, frozen=True, kw_only=True):
    """`clusters/<c>/endpoints/<ns>/<svc>/<shard>`: ready endpoints of a headless service, at most 500."""

    endpoints: tuple[EndpointAddress, ...] = ()


class ServiceLoad(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Offered requests per second of one service from one source (first attempts and drops, no retries)."""

    service: ServiceName
    source: SourceName
    """The traffic source: `cluster:<name>` or `clients:<locality>`."""
    requests_per_second: float
    """Rises over 30 s and falls over 300 s, so it stays near the latest peak."""
    recent_requests_per_second: float | None = None
    """The average of about 30 s. It is set only for clients, and only if it is lower."""


class LoadReport(msgspec.Struct, frozen=True, kw_only=True):
    """`clusters/<c>/load/<shard>`."""

    loads: tuple[ServiceLoad, ...] = ()


class Nack(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One reason why a gateway rejected (NACKed) resources of a type. `message` is truncated and contains no
    secrets. `documents` are the resources that caused it."""

    type_url: str
    message: str
    since_s: UnixTime
    """The agent's Unix time at which the gateway first rejected the resources for this reason."""
    documents: tuple[DocumentName, ...] = ()


class SideTraffic(msgspec.Struct, frozen=True, kw_only=True):
    """Open connections and current traffic on one gateway listener."""

    connections: int = 0
    """Open connections, including witness health checks, which send no service requests."""
    streams: int = 0
    """Requests in flight, including WebSockets and gRPC calls."""
    requests_per_second: float = 0.0
    """Rate of new requests."""


GatewayTrafficByListener = dict[str, SideTraffic]
"""The traffic of each gateway listener, by the listener's name."""


class BbrState(StrEnum):
    """Whether an Envoy uses BBR between gateways."""

    OFF = "off"
    UNUSED = "unused"
    """Its bootstrap asks for BBR, but the Envoy has not accepted an ingress listener with it."""
    ON = "on"


class GatewayStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`clusters/<c>/gateways/<node>`: the configuration that one gateway has applied."""

    connected: bool
    applied_digest: str = ""
    wanted_digest: str = ""
    """The digest of the configuration that the gateway should apply."""
    versions: dict[XdsTypeName, str] = {}
    nacks: tuple[Nack, ...] = ()
    since_s: UnixTime = 0.0
    """The agent's wall time at which the gateway became disconnected, rejecting, lagging or synced."""
    remaining: GatewayTrafficByListener = {}
    """The traffic per listener, reported only while the cluster is drained."""
    assignment: Digest = ""
    """The version of the agent's current assignment, or empty if not reported."""
    ejected: dict[ServiceName, EndpointCount] = {}
    """By service, the endpoints and peer gateways that outlier detection has ejected (up to 100 services)."""
    old_bootstrap: bool = False
    """Whether the Envoy's bootstrap is too old for this release."""
    counts_responses: bool = False
    """Whether the Envoy counts failed calls by service."""
    logs_handshakes: bool = False
    """Whether the Envoy counts partners' failed TLS handshakes. It must have started with such an agent."""
    backend_traffic: dict[ServiceName, SideTraffic] = {}
    """The traffic that still reaches the cluster's endpoints, for each service that is drained there. The key
    '' has the total during a drain of the cluster, beside up to 100 services that have traffic.
    Only connections of TCP and TLS services are counted."""
    workers: int = 0
    """The most worker threads that a replica runs, or 0 if none has reported them."""
    memory_limit_mib: int = 0
    """The lowest memory limit in a replica's bootstrap, or 0 if none has reported one."""
    bbr: BbrState = BbrState.OFF
    has_distant_peers: bool = False
    """Whether the round trip to a peer is long enough for a larger response window."""
    denied_ports: tuple[PortNumber, ...] = ()
    """The egress and private TCP ports that keep closing connections from outside the private ranges."""
    wasm_can_crash: bool = False
    """Whether a replica's Envoy release can crash when it gets its first Wasm module."""
    envoy_releases: tuple[EnvoyRelease, ...] = ()
    """The Envoy releases that the replicas run. It is empty if the agent does not report them."""
    denied_services: dict[str, tuple[ServiceName, ...]] = {}
    """By `Denial`, up to 200 services whose calls the gateway itself keeps ending in that way."""
