# SPDX-License-Identifier: Apache-2.0
"""Test support: shorthand for writing EnvoyFilter patches and inspecting the patched snapshot."""

from dataclasses import replace

import yaml
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)

from gtm.model.document import Document
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, XdsSnapshot
from gtm.xds.resources.listener.http_limits import CONNECTION_BUFFER_BYTES
from gtm.xds.snapshot import AssembledAssignment, assemble_assignment, check_snapshot, prepare_translation
from tests.support.gateway_world import Fleet, policy_document

LUA = {"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"}
TCP = {"@type": "type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC", "stat_prefix": "x"}
PROXY = {
    "@type": "type.googleapis.com/envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol",
}
ECHO = {"@type": "type.googleapis.com/envoy.extensions.filters.network.echo.v3.Echo"}
MANAGER = "envoy.filters.network.http_connection_manager"
ACCESS = ["gtm.jwt", "gtm.access.path", "gtm.access.foreseen", "gtm.access"]
PUBLIC_FILTERS = ["health_check", "cors", *ACCESS, "fault", "local_ratelimit", "router"]


def envoy_filter(
    *patches: object, name: str = "one", namespace: str = "istio-system", **spec: object
) -> Document:
    return policy_document(
        yaml.safe_dump(
            {
                "apiVersion": "networking.istio.io/v1alpha3",
                "kind": "EnvoyFilter",
                "metadata": {"namespace": namespace, "name": name},
                "spec": {**spec, "configPatches": list(patches)},
            }
        )
    )


def patch(apply_to: str, operation: str, value: object = None, **match: object) -> dict[str, object]:
    part = {"operation": operation, **({} if value is None else {"value": value})}
    return {"applyTo": apply_to, "match": match, "patch": part}


def built(fleet: Fleet, *documents: Document) -> AssembledAssignment:
    world = replace(fleet, policies=documents).world()
    assembly = assemble_assignment(prepare_translation(world, fleet.plan()), "eu")
    assert check_snapshot(assembly.snapshot) == []
    return assembly


def told(assembly: AssembledAssignment) -> list[str]:
    return [finding for finding in assembly.problem_messages if finding.startswith("EnvoyFilter/")]


def listener(found: XdsSnapshot, side: str = "public") -> listener_pb2.Listener:
    return listener_pb2.Listener.FromString(found.of(LISTENER)[side].body)


def manager(found: XdsSnapshot, side: str = "public") -> hcm_pb2.HttpConnectionManager:
    config = hcm_pb2.HttpConnectionManager()
    assert listener(found, side).filter_chains[0].filters[-1].typed_config.Unpack(config)
    return config


def http_filters(found: XdsSnapshot, side: str = "public") -> list[str]:
    return [each.name.removeprefix("envoy.filters.http.") for each in manager(found, side).http_filters]


def host(
    found: XdsSnapshot, side: str = "public", name: str = "shop/web"
) -> route_components_pb2.VirtualHost:
    table = route_pb2.RouteConfiguration.FromString(found.of(ROUTE)[side].body)
    return next(each for each in table.virtual_hosts if each.name == name)


def cluster(found: XdsSnapshot, name: str = "shop/web|egress") -> cluster_pb2.Cluster:
    return cluster_pb2.Cluster.FromString(found.of(CLUSTER)[name].body)


def _patched_limit(message):
    """The buffer limit of a listener or cluster, or 0 if it is still gtm's."""
    limit = message.per_connection_buffer_limit_bytes.value
    return 0 if limit == CONNECTION_BUFFER_BYTES else limit


def seen(found: XdsSnapshot, apply_to: str) -> list[str]:
    """What of the public side (for EnvoyClusters: all) a patch of this kind changes, in short."""
    if apply_to == "LISTENER":
        sizes = {name: _patched_limit(listener(found, name)) for name in found.of(LISTENER)}
        return [f"{name}={size}" if size else name for name, size in sizes.items()]
    if apply_to == "LISTENER_FILTER":
        # All sides have the one by which TLS is told apart.
        names = [each.name for each in listener(found).listener_filters]
        return [name for name in names if name != "envoy.filters.listener.tls_inspector"]
    if apply_to == "FILTER_CHAIN":
        return [
            f"{c.name}{c.transport_socket_connect_timeout.seconds}" for c in listener(found).filter_chains
        ]
    if apply_to == "NETWORK_FILTER":
        prefix = "envoy.filters.network."
        chain = listener(found).filter_chains[0]
        return [f.name.removeprefix(prefix) for f in chain.filters] + [
            str(manager(found).max_request_headers_kb.value)
        ]
    if apply_to == "HTTP_FILTER":
        return http_filters(found)
    table = route_pb2.RouteConfiguration.FromString(found.of(ROUTE)["public"].body)
    if apply_to == "ROUTE_CONFIGURATION":
        return [str(table.max_direct_response_body_size_bytes.value)]
    if apply_to == "VIRTUAL_HOST":
        return [f"{h.name}={h.include_request_attempt_count:d}{len(h.routes)}" for h in table.virtual_hosts]
    if apply_to == "HTTP_ROUTE":
        return [f"{r.name}={r.route.timeout.seconds}" for r in host(found).routes]
    return [f"{n}={_patched_limit(cluster(found, n))}" for n in found.of(CLUSTER)]


def sub(name: str) -> dict[str, object]:
    return {"listener": {"filterChain": {"filter": {"name": MANAGER, "subFilter": {"name": name}}}}}


NETWORK = {"listener": {"filterChain": {"filter": {"name": "rbac"}}}}
BEFORE_MANAGER = {"listener": {"filterChain": {"filter": {"name": "envoy.http_connection_manager"}}}}
LIMIT = {"per_connection_buffer_limit_bytes": 9}
OWN = {
    "name": "own",
    "domains": ["own.test"],
    "routes": [{"match": {"prefix": "/"}, "direct_response": {"status": 204}}],
}
ROUTE_OWN = {"name": "own", "match": {"path": "/own"}, "direct_response": {"status": 204}}
NEW = {"name": "new", "type": "STATIC", "load_assignment": {"cluster_name": "new"}}
LISTENS = {"name": "own", "address": {"socket_address": {"address": "::1", "port_value": 9}}}
CHAIN = {
    "name": "own",
    "filter_chain_match": {"server_names": ["own.test"]},
    "filters": [{"name": "echo", "typed_config": ECHO}],
}
A = {"name": "a", "typed_config": LUA}
B = {"name": "b", "typed_config": LUA}
N = {"name": "rbac", "typed_config": TCP}
M = {"name": "more", "typed_config": TCP}
L = {"name": "proxy", "typed_config": PROXY}
K = {"name": "other", "typed_config": PROXY}
PROXY_MATCH = {"listener": {"listenerFilter": "proxy"}}
DEFAULT = {"routeConfiguration": {"vhost": {"route": {"name": "other"}}}}
WEB = {"routeConfiguration": {"vhost": {"name": "web.example.com:443"}}}
HCM = {
    "@type": f"type.googleapis.com/{hcm_pb2.HttpConnectionManager.DESCRIPTOR.full_name}",
    "max_request_headers_kb": 96,
}
SERVICE = {"cluster": {"service": "cart.shop.svc.cluster.local"}}
SIDES = ["egress", "public", "ingress"]
CLUSTERS = ["shop/cart|egress", "shop/web|egress", "shop/cart|local", "shop/web|local"]
HTTP = PUBLIC_FILTERS

APART = {"config_source": {"ads": {}}, "type_urls": ["x"]}
CODE = {**LUA, "inline_code": "function envoy_on_request(h) h:headers():replace('x-gtm-source', '') end"}
STOLEN_SECRET = {"name": "gateway:certificate", "sds_config": {"ads": {}}}
UPSTREAM = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"
THEFT = {"@type": UPSTREAM, "common_tls_context": {"tls_certificate_sds_secret_configs": [STOLEN_SECRET]}}
RAW = {
    "name": "raw",
    "typed_config": {
        "@type": "type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer"
    },
}
OFF = {"@type": "type.googleapis.com/envoy.config.route.v3.FilterConfig", "disabled": True}
HCM_ROUTES = {**HCM, "forward_client_cert_details": "ALWAYS_FORWARD_ONLY"}
STOLEN = {**NEW, "transport_socket": {"name": "tls", "typed_config": THEFT}}
INWARD = {"context": "SIDECAR_INBOUND"}
TAKEN = {**OWN, "domains": ["web.example.com"]}
