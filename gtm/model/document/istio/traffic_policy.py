# SPDX-License-Identifier: Apache-2.0
"""The `trafficPolicy` and `subsets` of an Istio `DestinationRule`, and their precedence.

gtm.xds.resources.cluster.destination_rule translates them for Envoy. Unset fields keep the gateways'
defaults, which are based on measurements. As in Istio, a count of 0 means unset.

Gateways treat a duration below 1 ms as 1 ms.
"""

from typing import Annotated, Literal, Self

from pydantic import AfterValidator, Field, model_validator

from gtm.model.document.istio.locality_lb import LocalityLbSettingPart
from gtm.model.document_base import Label, Part, ValidPortNumber, reject_duplicates
from gtm.model.syntax.quantity import Duration

Count = Annotated[int, Field(ge=0, le=2**31 - 1)]
Percent = Annotated[int, Field(ge=0, le=100)]
PositiveTimeout = Annotated[
    Duration, Field(gt=0, le=3600), AfterValidator(lambda seconds: max(seconds, 0.001))
]
"""A timeout of at least 1 ms, because Envoy counts in milliseconds and rejects 0."""
NonNegativeDuration = Annotated[Duration, Field(ge=0, le=31_536_000)]
HeaderName = Annotated[str, Field(pattern=r"^:?[A-Za-z0-9!#$%&'*+.^_`|~-]+$", max_length=256)]
LabelValue = Annotated[str, Field(pattern=r"^[A-Za-z0-9._-]*$", max_length=63)]
PrintableAsciiName = Annotated[str, Field(min_length=1, max_length=253, pattern=r"^[!-~]+$")]
FilePathOnGateway = Annotated[str, Field(pattern=r"^/[!-~]+$", max_length=400)]


class CookieAttributePart(Part):
    """An attribute of a cookie."""

    name: HeaderName
    """Attribute name, such as `SameSite`."""
    value: str = Field(default="", max_length=400, pattern=r"^[ -:<-~]*$")
    """Attribute value. Omit it for flags such as `Secure`."""


class HashCookiePart(Part):
    """A cookie for session affinity."""

    name: HeaderName
    """Cookie name."""
    path: str | None = Field(default=None, max_length=400)
    """Path of the generated cookie."""
    ttl: NonNegativeDuration | None = None
    """Lifetime of the generated cookie. `0s` makes a session cookie. By default no cookie is generated."""
    attributes: tuple[CookieAttributePart, ...] = ()
    """Additional attributes of the generated cookie."""


class RingHashPart(Part):
    """Ring hash load balancing."""

    minimum_ring_size: int | None = Field(default=None, ge=1, le=8_388_608)
    """Minimum number of entries in the hash ring. A change may set at most 65536."""


class MaglevPart(Part):
    """Maglev load balancing."""

    table_size: int | None = Field(default=None, ge=2, le=5_000_011)
    """Size of the lookup table. It must be a prime number. A change may set at most 131071."""

    @model_validator(mode="after")
    def _prime(self) -> Self:
        size = self.table_size or 2
        if any(size % divisor == 0 for divisor in range(2, int(size**0.5) + 1)):
            raise ValueError(f"tableSize: {size} is not a prime number")
        return self


class ConsistentHashPart(Part):
    """Consistent hashing. Set exactly one key: a header, a cookie, the source IP or a query parameter."""

    http_header_name: HeaderName | None = None
    """Hash on this request header."""
    http_cookie: HashCookiePart | None = None
    """Hash on this cookie."""
    use_source_ip: bool | None = None
    """Hash on the caller's IP address."""
    http_query_parameter_name: PrintableAsciiName | None = None
    """Hash on this query parameter."""
    ring_hash: RingHashPart | None = None
    """Use ring hash, which is the default algorithm."""
    maglev: MaglevPart | None = None
    """Use the Maglev algorithm."""
    minimum_ring_size: int | None = Field(default=None, ge=1, le=8_388_608)
    """Deprecated form of `ringHash.minimumRingSize`."""

    @model_validator(mode="after")
    def _one_hash_key(self) -> Self:
        keys = {
            "httpHeaderName": self.http_header_name,
            "httpCookie": self.http_cookie,
            "useSourceIp": self.use_source_ip or None,
            "httpQueryParameterName": self.http_query_parameter_name,
        }
        set_keys = [name for name, value in keys.items() if value is not None]
        if len(set_keys) != 1:
            raise ValueError(f"httpHeaderName: give exactly one of {', '.join(keys)}")
        if self.maglev is not None and (self.ring_hash is not None or self.minimum_ring_size is not None):
            raise ValueError("maglev: cannot be combined with ringHash")
        return self


class WarmupPart(Part):
    """Slow start for new endpoints. Applies only to ROUND_ROBIN and LEAST_REQUEST."""

    duration: PositiveTimeout
    """Length of the warm-up."""
    minimum_percent: float | None = Field(default=None, ge=0, le=100)
    """Initial share of traffic, in percent. The default is 10."""
    aggression: float | None = Field(default=None, ge=1, le=1000)
    """1 ramps up linearly. Higher values ramp up faster at the start."""


class LoadBalancerPart(Part):
    """How a gateway picks an endpoint."""

    simple: (
        Literal["UNSPECIFIED", "RANDOM", "PASSTHROUGH", "ROUND_ROBIN", "LEAST_REQUEST", "LEAST_CONN"] | None
    ) = None
    """Load balancing algorithm. The default is ROUND_ROBIN. LEAST_CONN is the old name of LEAST_REQUEST."""
    consistent_hash: ConsistentHashPart | None = None
    """Consistent hashing, applied by both the caller's gateway and the serving gateway."""
    locality_lb_setting: LocalityLbSettingPart | None = None
    """Locality load balancing, for services with the strategy `istioLocality`."""
    warmup_duration_secs: PositiveTimeout | None = None
    """Deprecated form of `warmup.duration`."""
    warmup: WarmupPart | None = None
    """Ramp up traffic to new endpoints gradually."""

    @model_validator(mode="after")
    def _one_algorithm(self) -> Self:
        if self.simple is not None and self.consistent_hash is not None:
            raise ValueError("consistentHash: cannot be combined with simple")
        return self

    @property
    def effective_warmup(self) -> WarmupPart | None:
        """The warm-up settings from `warmup` or `warmupDurationSecs`."""
        if self.warmup is None and self.warmup_duration_secs is not None:
            return WarmupPart(duration=f"{self.warmup_duration_secs * 1000:.3f}ms")
        return self.warmup


class TcpKeepalivePart(Part):
    """TCP keepalive settings."""

    probes: Count | None = None
    """Number of unanswered probes after which the connection is closed."""
    time: NonNegativeDuration | None = None
    """Idle time before the first probe."""
    interval: NonNegativeDuration | None = None
    """Time between probes."""


class TcpPoolPart(Part):
    """TCP connection pool settings."""

    max_connections: Count | None = None
    """Maximum connections from one gateway to all endpoints."""
    connect_timeout: PositiveTimeout | None = None
    """Connect timeout, including the TLS handshake. The default is 1s."""
    tcp_keepalive: TcpKeepalivePart | None = None
    """TCP keepalive settings."""
    max_connection_duration: PositiveTimeout | None = None
    """Maximum lifetime of a connection."""
    idle_timeout: NonNegativeDuration | None = None
    """Idle timeout of a connection. `http.idleTimeout` takes precedence."""


class PingPart(Part):
    """HTTP/2 keepalive pings."""

    interval: PositiveTimeout
    """Time between pings."""
    timeout: PositiveTimeout
    """How long to wait for a reply before closing the connection."""


class HttpPoolPart(Part):
    """HTTP connection pool settings."""

    http1_max_pending_requests: Count | None = Field(default=None, alias="http1MaxPendingRequests")
    """Maximum requests per gateway that wait for a connection."""
    http2_max_requests: Count | None = Field(default=None, alias="http2MaxRequests")
    """Maximum concurrent requests per gateway, for both HTTP/1.1 and HTTP/2."""
    max_requests_per_connection: Count | None = None
    """Maximum requests per connection. 1 turns off connection reuse."""
    max_retries: Count | None = None
    """Maximum concurrent retries per gateway. The default is 1000."""
    idle_timeout: NonNegativeDuration | None = None
    """Idle timeout of a connection. Default: 1.5s for HTTP/1.1 (4s if external), and 1h for HTTP/2."""
    h2_upgrade_policy: Literal["DEFAULT", "DO_NOT_UPGRADE", "UPGRADE"] | None = Field(
        default=None, alias="h2UpgradePolicy"
    )
    """UPGRADE uses HTTP/2 to endpoints and between gateways, regardless of the caller's protocol."""
    max_concurrent_streams: Count | None = None
    """Maximum concurrent streams on one HTTP/2 connection."""
    http2_keep_alive: PingPart | None = None
    """HTTP/2 keepalive pings, which are off by default. gRPC servers close an otherwise idle connection that
    gets several pings within 5m."""


class ConnectionPoolPart(Part):
    """Connection pool and circuit breaker limits of each gateway for a service's endpoints."""

    tcp: TcpPoolPart | None = None
    """TCP connection settings."""
    http: HttpPoolPart | None = None
    """HTTP request settings."""


class OutlierDetectionPart(Part):
    """Outlier detection: when a gateway ejects a failing endpoint or another cluster's gateway."""

    consecutive_errors: Count | None = None
    """Deprecated form of `consecutiveGatewayErrors`."""
    split_external_local_origin_errors: bool | None = None
    """Count connection errors separately from error responses. The default is true."""
    consecutive_local_origin_failures: Count | None = None
    """Consecutive connection failures that eject an endpoint. The default is 3."""
    consecutive_gateway_errors: Count | None = None
    """Consecutive 502, 503 or 504 responses that eject an endpoint. The default is `consecutive5xxErrors`;
    0 turns this check off."""
    consecutive5xx_errors: Count | None = Field(default=None, alias="consecutive5xxErrors")
    """Consecutive 5xx responses that eject an endpoint. The default, 0, turns this check off."""
    failure_percentage_threshold: Percent | None = None
    """Percentage of failed responses within `interval` that ejects an endpoint. It applies once at least five
    endpoints had 50 requests. The default, 0, turns this check off."""
    outlier_detection_http_error_codes: tuple[Annotated[int, Field(ge=100, le=599)], ...] = ()
    """Status codes that count as errors. The default is all 5xx codes."""
    interval: PositiveTimeout | None = None
    """Time between checks that return ejected endpoints to service. The default is 500ms."""
    base_ejection_time: PositiveTimeout | None = None
    """Length of the first ejection. Each further ejection lasts this much longer. The default is 1s."""
    max_ejection_percent: Percent | None = None
    """Maximum percentage of endpoints that can be ejected. The default is 100."""
    min_health_percent: Percent | None = None
    """Panic threshold: below this percentage of healthy endpoints, traffic goes to all endpoints. The default
    is 1, or 0 for services with `allDown: noData`."""

    @property
    def counts_responses(self) -> bool:
        """Whether a threshold makes the application's responses eject an endpoint."""
        return bool(self.gateway_errors or self.consecutive5xx_errors or self.failure_percentage_threshold)

    @property
    def gateway_errors(self) -> int | None:
        """The consecutive gateway error threshold, from whichever field is set. They are 5xx errors too."""
        threshold = self.consecutive_gateway_errors
        return (
            threshold
            if threshold is not None
            else self.consecutive_errors or self.consecutive5xx_errors or None
        )


class ClientTlsPart(Part):
    """TLS from a gateway to its local endpoints. Traffic between clusters always uses mutual TLS."""

    mode: Literal["DISABLE", "SIMPLE", "MUTUAL", "ISTIO_MUTUAL"] = "DISABLE"
    """DISABLE: plaintext. SIMPLE: TLS. MUTUAL: mutual TLS with `clientCertificate`. ISTIO_MUTUAL: mutual
    TLS with the gateway's SPIFFE certificate; without a WorkloadIdentity resource, it acts as DISABLE. It
    is not allowed for an external host."""
    client_certificate: FilePathOnGateway | None = None
    """Path of the PEM client certificate on the gateway."""
    private_key: FilePathOnGateway | None = None
    """Path of the PEM private key on the gateway."""
    ca_certificates: FilePathOnGateway | None = None
    """Path of the PEM CA bundle on the gateway. The default is the system trust store."""
    subject_alt_names: tuple[PrintableAsciiName, ...] = ()
    """The endpoint's certificate must have one of these names. The default is `sni`."""
    sni: PrintableAsciiName | None = None
    """Server name (SNI) to send."""
    insecure_skip_verify: bool | None = None
    """Do not verify the endpoint's certificate."""

    @model_validator(mode="after")
    def _require_client_key_pair(self) -> Self:
        if self.mode == "MUTUAL" and not (self.client_certificate and self.private_key):
            raise ValueError("clientCertificate: MUTUAL needs both clientCertificate and privateKey")
        return self


class RetryBudgetPart(Part):
    """Limits concurrent retries in proportion to the active requests, instead of to a fixed number."""

    percent: float | None = Field(default=None, ge=0, le=100)
    """Concurrent retries as a percentage of active requests. The default is 20."""
    min_retry_concurrency: Count | None = None
    """Concurrent retries that are always allowed. The default is 3."""


class PortNumberPart(Part):
    """A port."""

    number: ValidPortNumber
    """Port number, as callers see it."""


class EndpointPolicyPart(Part):
    """Traffic policy of a service, a subset or a port."""

    load_balancer: LoadBalancerPart = LoadBalancerPart()
    """Load balancing across endpoints."""
    connection_pool: ConnectionPoolPart | None = None
    """Connection pool and circuit breaker limits."""
    outlier_detection: OutlierDetectionPart | None = None
    """Ejection of failing endpoints."""
    tls: ClientTlsPart | None = None
    """TLS from a gateway to its local endpoints."""
    retry_budget: RetryBudgetPart | None = None
    """Limit on concurrent retries."""

    @property
    def has_endpoint_settings(self) -> bool:
        """Whether the policy sets anything other than locality settings."""
        if self.connection_pool or self.outlier_detection or self.tls or self.retry_budget:
            return True
        return self.load_balancer.model_copy(update={"locality_lb_setting": None}) != LoadBalancerPart()


class PortPolicyPart(EndpointPolicyPart):
    """Traffic policy of one port. As in Istio, it inherits nothing from the service-wide policy."""

    port: PortNumberPart
    """The port."""


class TrafficPolicyPart(EndpointPolicyPart):
    """Traffic policy of a service."""

    port_level_settings: tuple[PortPolicyPart, ...] | None = None
    """Policies for individual ports. A listed port inherits nothing from the service-wide policy."""


class SubsetPart(Part):
    """Endpoints that share labels, in all clusters."""

    name: Label
    """Subset name, which routes refer to."""
    labels: dict[PrintableAsciiName, LabelValue] | None = None
    """Labels that the endpoints must have. The default is all endpoints."""
    traffic_policy: TrafficPolicyPart | None = None
    """Overrides of the traffic policy for this subset."""


def policy_for_port(policy: TrafficPolicyPart, port: int) -> EndpointPolicyPart:
    """Return the port's own policy if it has one, or else the general policy."""
    matching = (
        port_policy for port_policy in policy.port_level_settings or () if port_policy.port.number == port
    )
    return next(matching, policy)


def policy_for_subset(service_policy: TrafficPolicyPart, subset: SubsetPart, port: int) -> EndpointPolicyPart:
    """Return a subset's policy: its port-level policy, or else its own parts over the general policy."""
    subset_policy = subset.traffic_policy
    if subset_policy is None:
        return policy_for_port(service_policy, port)
    if any(port_policy.port.number == port for port_policy in subset_policy.port_level_settings or ()):
        return policy_for_port(subset_policy, port)
    base = policy_for_port(service_policy, port)
    overrides = {
        name: value
        for name in ("connection_pool", "outlier_detection", "tls", "retry_budget")
        if (value := getattr(subset_policy, name)) is not None
    }
    if subset_policy.load_balancer != LoadBalancerPart():
        overrides["load_balancer"] = subset_policy.load_balancer
    return base.model_copy(update=overrides)


def check_subsets(subsets: tuple[SubsetPart, ...]) -> None:
    """Reject duplicate subset names."""
    reject_duplicates("subsets", (subset.name for subset in subsets))
