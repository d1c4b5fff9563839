# SPDX-License-Identifier: Apache-2.0
"""Static Envoy listeners for rewritten probes and scrapes.

They bypass the service's policies, so each one forwards only one method and path.
"""

from gtm.xds.injection.config import AppProbeTarget, Manifest
from gtm.xds.resources.vouched_headers import CLIENT_ADDRESS_HEADER, untrusted_pattern

_TYPES = "type.googleapis.com/envoy.extensions"
_HTTP_OPTIONS = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
# A probe's path may be a protected page. The kubelet accepts a redirect that has no location.
_DROP_BODY_SCRIPT = """
function envoy_on_response(response)
  for _, name in ipairs({"content-length", "content-encoding", "location", "set-cookie"}) do
    response:headers():remove(name)
  end
  for chunk in response:bodyChunks() do chunk:setBytes("") end
end
"""


def probe_listener(pod_ip: str, listener_port: int, target: AppProbeTarget) -> Manifest:
    name = _resource_name(listener_port)
    filters = []
    routes = []
    if target.kind == "tcp":
        check = {"pass_through_mode": False, "cluster_min_healthy_percentages": {name: {"value": 100}}}
        filters.append(_extension("filters.http.health_check", "HealthCheck", check))
    else:
        routes.append({"match": _route_match(target), "route": {"cluster": name, "timeout": "0s"}})
    if target.kind in ("http", "https"):
        script = {"default_source_code": {"inline_string": _DROP_BODY_SCRIPT}}
        filters.append(_extension("filters.http.lua", "Lua", script))
    removal = {"remove_on_match": {"key_matcher": {"safe_regex": {"regex": untrusted_pattern([])}}}}
    manager = {
        "stat_prefix": "probes",
        "route_config": {
            "virtual_hosts": [{"name": name, "domains": ["*"], "routes": routes}],
            "request_headers_to_remove": [
                CLIENT_ADDRESS_HEADER,
                "x-forwarded-client-cert",
                "x-forwarded-proto",
            ],
        },
        "early_header_mutation_extensions": [
            _extension(
                "http.early_header_mutation.header_mutation", "HeaderMutation", {"mutations": [removal]}
            )
        ],
        "http_filters": [*filters, _extension("filters.http.router", "Router", {})],
    }
    network_filter = _extension("filters.network.http_connection_manager", "HttpConnectionManager", manager)
    return {
        "name": name,
        "address": _address(pod_ip, listener_port),
        # An overloaded sidecar must not make the kubelet restart the application.
        "bypass_overload_manager": True,
        "ignore_global_conn_limit": True,
        "filter_chains": [{"filters": [network_filter]}],
    }


def probe_cluster(pod_ip: str, listener_port: int, target: AppProbeTarget) -> Manifest:
    name = _resource_name(listener_port)
    endpoint = {"endpoint": {"address": _address(pod_ip, target.port)}}
    protocol = "http2_protocol_options" if target.kind == "grpc" else "http_protocol_options"
    http_options = {
        "@type": f"type.googleapis.com/{_HTTP_OPTIONS}",
        "explicit_http_config": {protocol: {}},
        "common_http_protocol_options": {"max_requests_per_connection": 1},
    }
    cluster: Manifest = {
        "name": name,
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [endpoint]}]},
        "typed_extension_protocol_options": {_HTTP_OPTIONS: http_options},
    }
    if target.kind == "https":
        # Like the kubelet, this does not verify the application's certificate.
        context = {"common_tls_context": {"tls_params": {"tls_maximum_protocol_version": "TLSv1_3"}}}
        cluster["transport_socket"] = _extension("transport_sockets.tls", "UpstreamTlsContext", context)
    if target.kind == "tcp":
        timing = {"timeout": "2s", "interval": "2s", "no_traffic_interval": "2s"}
        thresholds = {"healthy_threshold": 1, "unhealthy_threshold": 1}
        cluster["health_checks"] = [{"tcp_health_check": {}, **timing, **thresholds}]
    return cluster


def _route_match(target: AppProbeTarget) -> Manifest:
    headers = {":method": "POST" if target.kind == "grpc" else "GET"}
    if target.kind != "metrics":  # Prometheus may add query parameters.
        headers[":path"] = target.path
    return {
        "path": target.path.partition("?")[0],
        "headers": [{"name": name, "string_match": {"exact": value}} for name, value in headers.items()],
    }


def _resource_name(listener_port: int) -> str:
    return f"probe-{listener_port}"


def _extension(proto_package: str, message_type: str, config_fields: Manifest) -> Manifest:
    return {
        "name": f"envoy.{proto_package}",
        "typed_config": {"@type": f"{_TYPES}.{proto_package}.v3.{message_type}", **config_fields},
    }


def _address(host: str, port: int) -> Manifest:
    return {"socket_address": {"address": host, "port_value": port}}
