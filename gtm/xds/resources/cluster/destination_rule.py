# SPDX-License-Identifier: Apache-2.0
"""Applies a DestinationRule's traffic policy to an Envoy cluster.

Unset fields keep the defaults from gtm.xds.resources.cluster.clusters. The policy cannot change how peer
gateways are named or authenticated.
"""

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2

from gtm.model.document.istio.hash_limits import MAX_MAGLEV_TABLE_SIZE, MAX_RING_SIZE
from gtm.model.document.istio.traffic_policy import (
    ConnectionPoolPart,
    ConsistentHashPart,
    EndpointPolicyPart,
    LoadBalancerPart,
    OutlierDetectionPart,
    RetryBudgetPart,
    WarmupPart,
)
from gtm.xds.resources.proto import proto_duration, uint32

_EnvoyCluster = cluster_pb2.Cluster
_SIMPLE = {
    "RANDOM": _EnvoyCluster.RANDOM,
    "LEAST_REQUEST": _EnvoyCluster.LEAST_REQUEST,
    "LEAST_CONN": _EnvoyCluster.LEAST_REQUEST,
}
_LONGEST_EJECTION_S = 30.0


def apply_traffic_policy(cluster: cluster_pb2.Cluster, policy: EndpointPolicyPart) -> None:
    """Apply the load balancer, connection pool, outlier detection and retry budget settings."""
    _set_load_balancer(cluster, policy.load_balancer)
    if policy.connection_pool is not None:
        _set_connection_pool(cluster, policy.connection_pool)
    if policy.outlier_detection is not None:
        _set_outlier_detection(cluster, policy.outlier_detection)
    if policy.retry_budget is not None:
        _set_retry_budget(cluster, policy.retry_budget)


def apply_http_options(
    options: http_protocol_options_pb2.HttpProtocolOptions, policy: EndpointPolicyPart
) -> None:
    """Apply the connection pool settings to the upstream HTTP protocol options."""
    pool = policy.connection_pool or ConnectionPoolPart()
    tcp, http = pool.tcp, pool.http
    common = options.common_http_protocol_options
    idle_s = http.idle_timeout if http is not None else None
    if idle_s is None and tcp is not None:
        idle_s = tcp.idle_timeout
    if idle_s is not None:
        common.idle_timeout.CopyFrom(proto_duration(idle_s))
    if tcp is not None and tcp.max_connection_duration:
        common.max_connection_duration.CopyFrom(proto_duration(tcp.max_connection_duration))
    if http is not None and http.max_requests_per_connection:
        common.max_requests_per_connection.CopyFrom(uint32(http.max_requests_per_connection))
    explicit = options.explicit_http_config
    if http is not None and explicit.HasField("http2_protocol_options"):
        if http.max_concurrent_streams:
            streams = uint32(http.max_concurrent_streams)
            explicit.http2_protocol_options.max_concurrent_streams.CopyFrom(streams)
        if http.http2_keep_alive is not None:
            ping = explicit.http2_protocol_options.connection_keepalive
            ping.interval.CopyFrom(proto_duration(http.http2_keep_alive.interval))
            ping.timeout.CopyFrom(proto_duration(http.http2_keep_alive.timeout))


def hash_policies(settings: ConsistentHashPart | None) -> list[route_components_pb2.RouteAction.HashPolicy]:
    """Return the route hash policies for consistent hashing, or [] if it is not configured."""
    if settings is None:
        return []
    policy_type = route_components_pb2.RouteAction.HashPolicy
    if settings.http_header_name is not None:
        return [policy_type(header=policy_type.Header(header_name=settings.http_header_name))]
    if settings.http_query_parameter_name is not None:
        return [
            policy_type(query_parameter=policy_type.QueryParameter(name=settings.http_query_parameter_name))
        ]
    if settings.http_cookie is not None:
        cookie = policy_type.Cookie(name=settings.http_cookie.name, path=settings.http_cookie.path or "")
        if settings.http_cookie.ttl is not None:
            cookie.ttl.CopyFrom(proto_duration(settings.http_cookie.ttl))
        for attribute in settings.http_cookie.attributes:
            cookie.attributes.add(name=attribute.name, value=attribute.value)
        return [policy_type(cookie=cookie)]
    return [policy_type(connection_properties=policy_type.ConnectionProperties(source_ip=True))]


def endpoints_use_http2(policy: EndpointPolicyPart, service_uses_http2: bool) -> bool:
    """Return whether endpoints use HTTP/2. The default follows the service's protocol."""
    http = policy.connection_pool.http if policy.connection_pool is not None else None
    return service_uses_http2 or (http is not None and http.h2_upgrade_policy == "UPGRADE")


def _set_load_balancer(cluster: cluster_pb2.Cluster, balancer: LoadBalancerPart) -> None:
    if balancer.consistent_hash is not None:
        _set_consistent_hash(cluster, balancer.consistent_hash)
        return
    cluster.lb_policy = _SIMPLE.get(balancer.simple or "", _EnvoyCluster.ROUND_ROBIN)
    warmup = balancer.effective_warmup
    if warmup is None or cluster.lb_policy == _EnvoyCluster.RANDOM:
        return
    config = (
        cluster.least_request_lb_config
        if cluster.lb_policy == _EnvoyCluster.LEAST_REQUEST
        else cluster.round_robin_lb_config
    )
    config.slow_start_config.CopyFrom(_slow_start(warmup))


def _set_consistent_hash(cluster: cluster_pb2.Cluster, hashing: ConsistentHashPart) -> None:
    if hashing.maglev is not None:
        cluster.lb_policy = _EnvoyCluster.MAGLEV
        if hashing.maglev.table_size is not None:
            cluster.maglev_lb_config.table_size.value = min(hashing.maglev.table_size, MAX_MAGLEV_TABLE_SIZE)
        return
    cluster.lb_policy = _EnvoyCluster.RING_HASH
    ring_size = hashing.ring_hash.minimum_ring_size if hashing.ring_hash is not None else None
    size = ring_size or hashing.minimum_ring_size
    if size is not None:
        cluster.ring_hash_lb_config.minimum_ring_size.value = min(size, MAX_RING_SIZE)


def _slow_start(warmup: WarmupPart) -> cluster_pb2.Cluster.SlowStartConfig:
    config = _EnvoyCluster.SlowStartConfig(slow_start_window=proto_duration(warmup.duration))
    config.min_weight_percent.value = 10.0 if warmup.minimum_percent is None else warmup.minimum_percent
    if warmup.aggression is not None:
        aggression = base_pb2.RuntimeDouble(default_value=warmup.aggression, runtime_key="gtm.warmup")
        config.aggression.CopyFrom(aggression)
    return config


def _set_connection_pool(cluster: cluster_pb2.Cluster, pool: ConnectionPoolPart) -> None:
    limits = cluster.circuit_breakers.thresholds[0]
    if pool.tcp is not None:
        tcp = pool.tcp
        if tcp.max_connections:
            limits.max_connections.value = tcp.max_connections
        if tcp.connect_timeout is not None:
            cluster.connect_timeout.CopyFrom(proto_duration(tcp.connect_timeout))
        if tcp.tcp_keepalive is not None:
            keepalive = cluster.upstream_connection_options.tcp_keepalive
            keepalive.SetInParent()
            for field, value in (
                (keepalive.keepalive_probes, tcp.tcp_keepalive.probes),
                (keepalive.keepalive_time, tcp.tcp_keepalive.time),
                (keepalive.keepalive_interval, tcp.tcp_keepalive.interval),
            ):
                if value:
                    field.value = max(1, round(value))
    if pool.http is not None:
        http = pool.http
        if http.http1_max_pending_requests:
            limits.max_pending_requests.value = http.http1_max_pending_requests
        if http.http2_max_requests:
            limits.max_requests.value = http.http2_max_requests
        if http.max_retries:
            limits.max_retries.value = http.max_retries


def _set_outlier_detection(cluster: cluster_pb2.Cluster, settings: OutlierDetectionPart) -> None:
    config = cluster.outlier_detection
    if settings.split_external_local_origin_errors is not None:
        config.split_external_local_origin_errors = settings.split_external_local_origin_errors
    if settings.consecutive_local_origin_failures:
        config.consecutive_local_origin_failure.value = settings.consecutive_local_origin_failures
    for count, limit, enforcing in (
        (
            settings.gateway_errors,
            config.consecutive_gateway_failure,
            config.enforcing_consecutive_gateway_failure,
        ),
        (settings.consecutive5xx_errors, config.consecutive_5xx, config.enforcing_consecutive_5xx),
        (
            settings.failure_percentage_threshold,
            config.failure_percentage_threshold,
            config.enforcing_failure_percentage,
        ),
    ):
        if count:
            limit.value, enforcing.value = count, 100
        elif count == 0:
            enforcing.value = 0
    if settings.interval is not None:
        config.interval.CopyFrom(proto_duration(settings.interval))
    if settings.base_ejection_time is not None:
        config.base_ejection_time.CopyFrom(proto_duration(settings.base_ejection_time))
        config.max_ejection_time.CopyFrom(
            proto_duration(max(settings.base_ejection_time, _LONGEST_EJECTION_S))
        )
    if settings.max_ejection_percent is not None:
        config.max_ejection_percent.value = settings.max_ejection_percent
    if settings.min_health_percent is not None:
        cluster.common_lb_config.healthy_panic_threshold.value = settings.min_health_percent


def _set_retry_budget(cluster: cluster_pb2.Cluster, settings: RetryBudgetPart) -> None:
    budget = cluster.circuit_breakers.thresholds[0].retry_budget
    budget.budget_percent.value = 20.0 if settings.percent is None else settings.percent
    budget.min_retry_concurrency.value = (
        3 if settings.min_retry_concurrency is None else settings.min_retry_concurrency
    )
