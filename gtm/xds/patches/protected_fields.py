# SPDX-License-Identifier: Apache-2.0
"""Rejects patches that change mutual TLS, access control, traffic weights or gtm's internal headers.

Each check returns the reason for rejecting a change, or '' if the change is allowed.

A patch may not make Envoy wait more than 30 s to initialize, because that would delay every service's
updates. This covers health check timeouts, `initial_fetch_timeout`, remote modules, and `async_fetch`
without `fast_listener`.
"""

import re
from collections.abc import Iterable, Iterator
from math import inf

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import base_pb2
from envoy.config.core.v3.base_pb2 import RemoteDataSource
from envoy.config.core.v3.config_source_pb2 import ConfigSource
from envoy.config.core.v3.health_check_pb2 import HealthCheck
from envoy.config.listener.v3 import listener_components_pb2, listener_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.jwt_authn.v3.config_pb2 import RemoteJwks
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2
from envoy.extensions.transport_sockets.tls.v3 import secret_pb2, tls_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from gtm.model.document.istio.hash_limits import MAX_MAGLEV_TABLE_SIZE, MAX_RING_SIZE, table_size_error
from gtm.policy.envoy_filter.parse import child_messages
from gtm.xds.resources import names
from gtm.xds.resources.http_filters.cors import CORS_FILTER
from gtm.xds.resources.http_filters.fault import FAULT_FILTER
from gtm.xds.resources.http_filters.local_ratelimit import LIMIT_FILTER
from gtm.xds.resources.http_filters.peer_rbac import CALLERS_FILTER
from gtm.xds.resources.listener.filter_inspection import HEALTH_FILTER, is_protected_filter
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route.virtual_hosts import clusters_of
from gtm.xds.resources.tls.secrets import is_external_sds_secret, tls_secrets

ROUTER = "envoy.filters.http.router"
_UNPROTECTED_FILTERS = frozenset({CORS_FILTER, FAULT_FILTER, LIMIT_FILTER, ROUTER})
"""Built-in filters that patches may modify or remove."""
_TABLE_LIMITS = {"minimum_ring_size": MAX_RING_SIZE, "table_size": MAX_MAGLEV_TABLE_SIZE}
_RESERVED_HEADER_PREFIX = "x-gtm-"
_LUA_RESERVED_HEADER_CHANGE = re.compile(
    r"""[:.]\s*(?:add|replace|remove)\s*\(\s*["']x-gtm-""", re.IGNORECASE
)
_PROTECTED_CLUSTER_FIELDS = (
    *("name", "alt_stat_name", "type", "cluster_type", "eds_cluster_config", "load_assignment"),
    *("transport_socket", "transport_socket_matches", "transport_socket_matcher"),
    *("load_balancing_policy", "lb_subset_config", "lrs_server"),
)
_PROTECTED_LISTENER_FIELDS = (
    *("name", "address", "additional_addresses", "api_listener", "bind_to_port", "filter_chain_matcher"),
    *("use_original_dst", "internal_listener", "udp_listener_config", "fcds_config"),
)
_PROTECTED_HCM_FIELDS = (
    *("rds", "route_config", "scoped_routes", "stat_prefix", "use_remote_address", "normalize_path"),
    *("internal_address_config", "forward_client_cert_details", "set_current_client_cert_details"),
    *("forward_client_cert_matcher", "request_id_extension"),
)


def patch_value_error(message: Message) -> str:
    """Return why a patch's value is rejected regardless of where it applies, or ''."""
    return next(_patch_value_errors(message), "")


def _patch_value_errors(message: Message) -> Iterator[str]:
    if reason := warming_error(message):
        yield reason
    if isinstance(message, base_pb2.HeaderValue) and message.key.lower().startswith(_RESERVED_HEADER_PREFIX):
        yield f"sets the header {message.key}, which is reserved for gateways"
    if isinstance(message, secret_pb2.SdsSecretConfig):
        is_reserved = message.name in names.AGENT_SECRETS or message.name.startswith("trust:")
        is_reserved = is_reserved or is_external_sds_secret(message)
        if is_reserved or not message.HasField("sds_config") or message.sds_config.HasField("ads"):
            yield (
                f"references the SDS secret {message.name}, which is reserved for gateways; use files "
                "on the gateway instead"
            )
    if isinstance(message, hcm_pb2.HttpConnectionManager.UpgradeConfig) and message.filters:
        yield "sets separate filters for upgraded requests, which would bypass access checks"
    for field, value in message.ListFields():
        if field.name.endswith("_to_remove") or field.name == "remove":
            removed = value if field.is_repeated else [value]
            yield from (
                f"removes the header {name}, which is reserved for gateways"
                for name in removed
                if isinstance(name, str) and name.lower().startswith(_RESERVED_HEADER_PREFIX)
            )
        elif field.name == "typed_per_filter_config":
            yield from (
                f"reconfigures the protected filter {name}"
                for name in sorted(value)
                if is_protected_filter(name)
            )
        elif field.name in {"inline_code", "inline_string"} and _LUA_RESERVED_HEADER_CHANGE.search(value):
            yield f"changes {_RESERVED_HEADER_PREFIX}… headers, which are reserved for gateways"
        elif field.name in _TABLE_LIMITS and (
            reason := table_size_error(getattr(value, "value", 0), _TABLE_LIMITS[field.name])
        ):
            yield f"{field.name} {reason}"
    yield from _reference_errors(message)
    for _, child in child_messages(message):
        yield from _patch_value_errors(child)


def _reference_errors(message: Message) -> Iterator[str]:
    """Report the references that managers and agents would find in no snapshot."""
    if isinstance(message, listener_components_pb2.FilterChain | cluster_pb2.Cluster.TransportSocketMatch):
        for name in tls_secrets(message.transport_socket.typed_config):
            # The child message reports a reserved name.
            if name not in names.AGENT_SECRETS and not name.startswith("trust:"):
                yield (
                    f"references the SDS secret {name}, which gtm does not serve; name the files in "
                    "tls_certificates or validation_context instead"
                )
    if isinstance(message, hcm_pb2.Rds) and message.route_config_name not in set(ListenerName):
        yield f"references the route configuration {message.route_config_name}; use route_config instead"


def cluster_change_error(before: cluster_pb2.Cluster, after: cluster_pb2.Cluster) -> str:
    """Return why a change to a service's Envoy cluster is rejected, or ''."""
    for name in _PROTECTED_CLUSTER_FIELDS:
        if getattr(before, name) != getattr(after, name):
            hint = "; configure TLS to endpoints in a DestinationRule" if name.startswith("transport") else ""
            return f"changes {name}, which gateways need to discover and authenticate endpoints{hint}"
    metadata = after.metadata.filter_metadata
    if any(metadata.get(key) != value for key, value in before.metadata.filter_metadata.items()):
        return "changes metadata that selects subset endpoints"
    if before.common_lb_config.WhichOneof("locality_config_specifier") != after.common_lb_config.WhichOneof(
        "locality_config_specifier"
    ):
        return "changes common_lb_config, which would break the traffic split between clusters"
    outlier = after.outlier_detection
    if outlier != before.outlier_detection and not (
        outlier.HasField("max_ejection_percent") or outlier.always_eject_one_host.value
    ):
        return "would let failing endpoints keep their traffic; set outlier_detection.max_ejection_percent"
    if _protocol(before) != _protocol(after):
        return "changes the protocol; set it in the GlobalService's ports or in a DestinationRule"
    return ""


def _protocol(cluster: cluster_pb2.Cluster) -> tuple[str | None, str | None]:
    options = http_protocol_options_pb2.HttpProtocolOptions()
    for packed_options in cluster.typed_extension_protocol_options.values():
        packed_options.Unpack(options)
    choice = options.explicit_http_config.WhichOneof("protocol_config")
    return options.WhichOneof("upstream_protocol_options"), choice


def virtual_host_change_error(
    before: route_components_pb2.VirtualHost, after: route_components_pb2.VirtualHost
) -> str:
    """Return why a change to a service's virtual host is rejected, or ''."""
    if before.name != after.name or sorted(before.domains) != sorted(after.domains):
        return "changes the name or domains of the virtual host; set hosts in the GlobalService"
    if after.HasField("matcher"):
        return "replaces the routes with a matcher"
    for name in ("request_headers_to_remove", "response_headers_to_remove"):
        if not set(getattr(before, name)) <= set(getattr(after, name)):
            return f"changes {name}, which lists headers reserved for gateways"
    for name, config in before.typed_per_filter_config.items():
        if is_protected_filter(name) and after.typed_per_filter_config.get(name) != config:
            return f"reconfigures the protected filter {name}"
    return _route_targets_error(before, after)


def _route_targets_error(
    before: route_components_pb2.VirtualHost, after: route_components_pb2.VirtualHost
) -> str:
    """Check route targets. A route to a service needs gtm's headers, and may cross clusters only once."""
    old, new = set(clusters_of(before)), set(clusters_of(after))
    for name in sorted(new - old):
        if names.egress_service(name) is not None or names.is_local_cluster(name):
            return f"routes to the service cluster {name}; use a VirtualService instead"
    if any(names.is_local_cluster(name) for name in old - new):
        return "removes the route to local endpoints, which other clusters depend on"
    allowed_specifiers = {None, "cluster", "weighted_clusters"}
    if any(route.route.WhichOneof("cluster_specifier") not in allowed_specifiers for route in after.routes):
        return "lets requests choose their upstream cluster"
    return ""


def route_change_error(before: route_components_pb2.Route, after: route_components_pb2.Route) -> str:
    """Return why a change to a route is rejected, or ''."""
    for name in ("request_headers_to_add", "request_headers_to_remove"):
        if _reserved_headers(before, name) != _reserved_headers(after, name):
            return f"changes {name}, which lists headers reserved for gateways"
    return ""


def _reserved_headers(route: route_components_pb2.Route, field_name: str) -> list[str]:
    entries = getattr(route, field_name)
    texts = [str(getattr(entry, "header", entry)) for entry in entries]
    return [text for text in texts if _RESERVED_HEADER_PREFIX in text]


def listener_change_error(
    before: listener_pb2.Listener, after: listener_pb2.Listener, listener_name: ListenerName
) -> str:
    """Return why a change to the ingress, public or egress listener is rejected, or ''."""
    for name in _PROTECTED_LISTENER_FIELDS:
        if getattr(before, name) != getattr(after, name):
            return f"changes {name} of the listener"
    if any(listener_filter not in after.listener_filters for listener_filter in before.listener_filters):
        return "changes a listener filter that filter chain matching depends on"
    count = len(before.filter_chains)
    if len(after.filter_chains) < count:
        return "removes a filter chain that services depend on"
    if listener_name is ListenerName.INGRESS and (
        len(after.filter_chains) > count or after.HasField("default_filter_chain")
    ):
        return "adds a filter chain to the ingress listener, which would bypass mutual TLS"
    pairs = zip(before.filter_chains, after.filter_chains, strict=False)
    return next((error for old, new in pairs if (error := _chain_change_error(old, new, listener_name))), "")


def _chain_change_error(
    before: listener_components_pb2.FilterChain,
    after: listener_components_pb2.FilterChain,
    listener_name: ListenerName,
) -> str:
    if before.filter_chain_match != after.filter_chain_match or before.name != after.name:
        return "changes the name or match of a filter chain"
    if before.transport_socket != after.transport_socket and not (
        listener_name is ListenerName.PUBLIC
        and _same_certificate(before.transport_socket, after.transport_socket)
    ):
        return "changes the TLS authentication of a filter chain (transport_socket)"
    old, new = connection_manager_of(before), connection_manager_of(after)
    if old is None:
        is_unchanged = list(before.filters) == list(after.filters)[-len(before.filters) :]
        return "" if is_unchanged else "changes the filters of a TCP filter chain"
    if new is None:
        return "leaves no http_connection_manager at the end of a filter chain"
    return connection_manager_change_error(old, new, listener_name)


def _same_certificate(before: base_pb2.TransportSocket, after: base_pb2.TransportSocket) -> bool:
    old, new = tls_pb2.DownstreamTlsContext(), tls_pb2.DownstreamTlsContext()
    if not (before.typed_config.Unpack(old) and after.typed_config.Unpack(new)):
        return False
    field_name = "tls_certificate_sds_secret_configs"
    return bool(getattr(old.common_tls_context, field_name) == getattr(new.common_tls_context, field_name))


def connection_manager_of(chain: listener_components_pb2.FilterChain) -> hcm_pb2.HttpConnectionManager | None:
    """Return the filter chain's HTTP connection manager, or None if its last filter is something else."""
    manager = hcm_pb2.HttpConnectionManager()
    return manager if chain.filters and chain.filters[-1].typed_config.Unpack(manager) else None


def connection_manager_change_error(
    before: hcm_pb2.HttpConnectionManager, after: hcm_pb2.HttpConnectionManager, listener_name: ListenerName
) -> str:
    """Return why a change to an HTTP connection manager is rejected, or ''."""
    for name in _PROTECTED_HCM_FIELDS:
        if getattr(before, name) != getattr(after, name):
            return f"changes {name}, which gateways need to route requests and identify callers"
    old_mappers, new_mappers = before.local_reply_config.mappers, after.local_reply_config.mappers
    old_mutations, new_mutations = (
        before.early_header_mutation_extensions,
        after.early_header_mutation_extensions,
    )
    if not _starts_with(new_mappers, old_mappers) or not _starts_with(new_mutations, old_mutations):
        return "changes local replies or early header mutations that gateways depend on"
    protected = [
        http_filter for http_filter in before.http_filters if http_filter.name not in _UNPROTECTED_FILTERS
    ]
    protected_names = {http_filter.name for http_filter in protected}
    if protected != [
        http_filter
        for http_filter in after.http_filters
        if http_filter.name in protected_names or is_protected_filter(http_filter.name, listener_name)
    ]:
        return "changes, moves or duplicates a filter that access control depends on"
    min_index = first_insertion_index(before, listener_name)
    if list(after.http_filters)[:min_index] != list(before.http_filters)[:min_index]:
        return "comes before the health check or peer authorization filter"
    if not after.http_filters or after.http_filters[-1].name != ROUTER:
        return "leaves no router as the last HTTP filter"
    return ""


def first_insertion_index(
    connection_manager: hcm_pb2.HttpConnectionManager, listener_name: ListenerName
) -> int:
    """Return the first index for added HTTP filters: after the health check and the ingress peer RBAC."""
    leading_filters = (
        {HEALTH_FILTER, CALLERS_FILTER} if listener_name is ListenerName.INGRESS else {HEALTH_FILTER}
    )
    indexes = [
        index
        for index, http_filter in enumerate(connection_manager.http_filters)
        if http_filter.name in leading_filters
    ]
    return max(indexes, default=-1) + 1


# Limits how long a patch can keep a listener or Envoy cluster warming. During warming, Envoy applies no other
# update to that listener or to any cluster, and a starting Envoy serves no traffic. It sends no NACK, so the
# agent would not notice.


MAX_WARMING_S = 30.0


def warming_error(message: Message) -> str:
    """Return an error if this message can block warming for too long. Nested messages are not checked."""
    wait_s, fix = _longest_wait(message)
    if wait_s <= MAX_WARMING_S:
        return ""
    return (
        f"an unresponsive server would block updates to all services for more than {MAX_WARMING_S:g} s; {fix}"
    )


def _longest_wait(message: Message) -> tuple[float, str]:
    if isinstance(message, HealthCheck):
        wait_s = _seconds(message.timeout) + _seconds(message.initial_jitter)
        return wait_s, "shorten the health check's timeout and initial_jitter"
    if (
        isinstance(message, ConfigSource)
        and message.HasField("initial_fetch_timeout")
        and not message.HasField("ads")
    ):
        return _seconds(message.initial_fetch_timeout) or inf, "set a shorter initial_fetch_timeout, not 0s"
    if isinstance(message, RemoteDataSource):
        return _worst_case_fetch_s(
            message, default_retry_count=1
        ), "shorten http_uri.timeout and retry_policy"
    if isinstance(message, RemoteJwks) and message.HasField("async_fetch"):
        wait_s = _worst_case_fetch_s(message, default_retry_count=int(message.HasField("retry_policy")))
        return 0.0 if message.async_fetch.fast_listener else wait_s, "set async_fetch.fast_listener"
    return 0.0, ""


def _worst_case_fetch_s(source: RemoteDataSource | RemoteJwks, *, default_retry_count: int) -> float:
    """Return the worst-case time of all attempts and backoffs.

    `default_retry_count` is Envoy's default count.
    """
    policy = source.retry_policy
    count: int = policy.num_retries.value if policy.HasField("num_retries") else default_retry_count
    base_interval_s = _seconds(policy.retry_back_off.base_interval) or 1.0
    max_interval_s = _seconds(policy.retry_back_off.max_interval) or 10 * base_interval_s
    backoff_s = min(count * max_interval_s, base_interval_s * (2.0 ** min(count, 64) - 1))
    return (count + 1) * (_seconds(source.http_uri.timeout) or inf) + backoff_s


def _seconds(duration: Duration) -> float:
    return duration.seconds + duration.nanos / 1e9


def _starts_with(items: Iterable[object], prefix: Iterable[object]) -> bool:
    expected = list(prefix)
    return list(items)[: len(expected)] == expected
