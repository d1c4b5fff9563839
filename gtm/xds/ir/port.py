# SPDX-License-Identifier: Apache-2.0
"""One port of a service in the IR, with its routes, backend, timeouts and security policies."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from gtm.model.document.external_service import ExternalEndpoints
from gtm.model.document.istio.destination_rule import MergedTrafficPolicy
from gtm.model.document.istio.traffic_policy import ConsistentHashPart, EndpointPolicyPart
from gtm.model.document.resilience import SAFE_METHODS, AdaptiveConcurrency, ServiceRetryBudget
from gtm.model.rate_limit import RateLimitListener
from gtm.model.security import ServiceSecurity
from gtm.model.traffic import ConnectionRule, HostRules

PortProxyMode = Literal["http", "tcp", "tls"]


class ServiceTimeouts(NamedTuple):
    """The timeouts of requests to one port of a service."""

    request_s: float = 0.0
    """The time limit for the whole response. 0 is unlimited."""
    hedge_after_s: float | None = None
    """The delay before a hedged request. None turns hedging off."""
    idle_s: float = 300.0
    """The time limit between two bytes of a stream."""
    hedge_methods: frozenset[str] = SAFE_METHODS
    """The HTTP methods that may be hedged."""

    def hedge_delay_s(self, timeout_s: float | None) -> float | None:
        """Return the delay before a hedge under a rule with this timeout, or None if no hedge is sent."""
        total_s = self.request_s if timeout_s is None else timeout_s
        return None if self.hedge_after_s is None or 0 < total_s <= self.hedge_after_s else self.hedge_after_s

    def joined(self, other: ServiceTimeouts) -> ServiceTimeouts:
        """Return the longer timeouts of two services. A request is hedged only if both allow it."""
        request_s = max(self.request_s, other.request_s) if self.request_s and other.request_s else 0.0
        per_try_s = (
            max(self.hedge_after_s, other.hedge_after_s)
            if self.hedge_after_s and other.hedge_after_s
            else None
        )
        methods = self.hedge_methods & other.hedge_methods
        return ServiceTimeouts(request_s, per_try_s, max(self.idle_s, other.idle_s), methods)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackendSettings:
    """How gateways connect to the endpoints of a port. These settings go into its Envoy clusters."""

    fail_open: bool = True
    """Try the endpoints even if none is known to be healthy."""
    use_http2: bool = False
    """Use HTTP/2 to endpoints and to other gateways."""
    traffic_policy: MergedTrafficPolicy = MergedTrafficPolicy()
    """The merged DestinationRules, with their subsets."""
    retry_budget: ServiceRetryBudget | None = None
    """The limit on concurrent retries. None selects gtm's default."""
    adaptive_concurrency: AdaptiveConcurrency | None = None
    """The overload protection in front of the local endpoints, if any."""
    external_endpoints: ExternalEndpoints | None = None
    """The endpoints of a ServiceEntry host. None for a service that runs in the fleet's clusters."""
    stream_window_mib: int | None = None
    """The HTTP/2 stream window between gateways. None selects gtm's defaults."""

    @property
    def subset_names(self) -> tuple[str, ...]:
        """The sorted names of the subsets."""
        subsets = self.traffic_policy.subsets
        return tuple(subset.name for subset in subsets) if subsets else ()

    @property
    def tls_modes(self) -> set[str]:
        """The TLS modes that DestinationRules set for the port and its subsets."""
        policies = map(self.endpoint_policy, ("", *self.subset_names))
        return {policy.tls.mode for policy in policies if policy.tls is not None}

    def endpoint_policy(self, subset: str = "") -> EndpointPolicyPart:
        """Return the traffic policy of a subset, or of all endpoints for ''."""
        for candidate in self.traffic_policy.subsets:
            if candidate.name == subset:
                return candidate.policy
        return self.traffic_policy.policy

    def consistent_hash(self, subset: str = "") -> ConsistentHashPart | None:
        """Return the consistent hash settings of a subset, or of all endpoints for ''."""
        return self.endpoint_policy(subset).load_balancer.consistent_hash


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """The authentication and authorization policies of a port."""

    requests: ServiceSecurity = ServiceSecurity()
    """The policies for HTTP requests that can reach any endpoint."""
    requests_by_subset: tuple[tuple[str, ServiceSecurity], ...] = ()
    """The policies of each subset whose endpoints have other ones."""
    connections: ServiceSecurity = ServiceSecurity()
    """The policies for TCP and TLS connections."""
    ingress_gateway: ServiceSecurity = ServiceSecurity()
    """The policies that select Istio's ingress gateway. Public clients must pass them and `requests`."""
    ingress_gateway_connections: ServiceSecurity = ServiceSecurity()
    """The same policies for TCP and TLS connections. Public clients must pass them and `connections`."""
    accepts_plaintext: bool = False
    """The ingress listener also accepts callers without a certificate."""

    def requests_to(self, subset: str) -> ServiceSecurity:
        """Return the policies for the requests to a subset, or to all endpoints for ''."""
        return dict(self.requests_by_subset).get(subset, self.requests)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePortConfig:
    """One port of a service."""

    number: int
    """The port that callers use."""
    protocol: PortProxyMode = "http"
    """Gateways route `http` by authority, `tls` by SNI and `tcp` by `gateway_port`."""
    is_additional: bool = False
    """This is not the service's first port."""
    is_public: bool = False
    """External clients may reach the port."""
    gateway_port: int = 0
    """The port of a dedicated listener on the gateways, or 0 if there is none."""
    listeners_without_sni: frozenset[RateLimitListener] = frozenset()
    """The listeners on which the service's SNI selects another of its ports."""
    tls_passthrough: bool = False
    """The ingress listener passes workload TLS through to the endpoints."""
    http_routes: tuple[HostRules, ...] = ()
    """The service's HTTP rules, grouped by host. The first group that matches a host wins."""
    tcp_routes: tuple[ConnectionRule, ...] = ()
    """The ordered TCP and TLS rules. An unmatched connection goes to the service itself."""
    timeouts: ServiceTimeouts = ServiceTimeouts()
    """The timeouts of requests to this port, unless a rule sets its own."""
    backend: BackendSettings = BackendSettings()
    """How gateways connect to the endpoints."""
    security: Security = Security()
    """Which callers may use the port."""

    @property
    def id(self) -> int:
        """The port in Envoy resource names and route destinations: its number, or 0 for the first port."""
        return self.number if self.is_additional else 0

    @property
    def proxies_connections(self) -> bool:
        """Whether gateways proxy any traffic on this port as raw connections."""
        return self.protocol != "http" or self.tls_passthrough or bool(self.gateway_port)
