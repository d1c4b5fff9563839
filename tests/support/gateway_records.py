# SPDX-License-Identifier: Apache-2.0
"""One example of each Gateway API resource kind, with every section filled in."""

from gtm.model.document import Gateway, GRPCRoute, HTTPRoute, ReferenceGrant, TCPRoute, TLSRoute
from gtm.store.codec import StoreRecord


def http_route() -> HTTPRoute:
    """Return an HTTPRoute with every section filled in."""
    rule = {
        "matches": [
            {"path": {"type": "PathPrefix", "value": "/a"}, "headers": [{"name": "x", "value": "y"}]}
        ],
        "filters": [
            {
                "type": "RequestHeaderModifier",
                "requestHeaderModifier": {"set": [{"name": "a", "value": "b"}]},
            },
            {"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "cart"}, "percent": 10}},
        ],
        "backendRefs": [{"name": "web", "weight": 9}, {"name": "cart", "port": 80}],
        "timeouts": {"request": "10s", "backendRequest": "500ms"},
        "retry": {"codes": [503], "attempts": 2},
    }
    parents = [{"group": "", "kind": "Service", "name": "web"}, {"name": "front"}]
    spec = {"parentRefs": parents, "hostnames": ["web.example.com"], "rules": [rule]}
    return HTTPRoute.model_validate({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec})


def grpc_route() -> GRPCRoute:
    """Return a GRPCRoute with one method match."""
    rule = {"matches": [{"method": {"service": "a.B", "method": "C"}}], "backendRefs": [{"name": "web"}]}
    spec = {"parentRefs": [{"kind": "Service", "name": "web"}], "rules": [rule]}
    return GRPCRoute.model_validate({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec})


def tcp_route() -> TCPRoute:
    """Return a TCPRoute with one backend."""
    spec = {"parentRefs": [{"name": "front"}], "rules": [{"backendRefs": [{"name": "db", "port": 5432}]}]}
    return TCPRoute.model_validate({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec})


def tls_route() -> TLSRoute:
    """Return a TLSRoute with one host name."""
    rule = {"backendRefs": [{"name": "mail", "port": 993, "weight": 2}]}
    spec = {"parentRefs": [{"name": "front"}], "hostnames": ["mail.example.com"], "rules": [rule]}
    return TLSRoute.model_validate({"metadata": {"name": "mail", "namespace": "shop"}, "spec": spec})


def reference_grant() -> ReferenceGrant:
    """Return a ReferenceGrant for one service."""
    source = {"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "front"}
    spec = {"from": [source], "to": [{"group": "", "kind": "Service", "name": "web"}]}
    return ReferenceGrant.model_validate({"metadata": {"name": "front", "namespace": "shop"}, "spec": spec})


def gateway() -> Gateway:
    """Return an Istio Gateway with every section filled in."""
    secure = {"port": {"number": 443, "name": "https", "protocol": "HTTPS"}, "tls": {"mode": "SIMPLE"}}
    spec = {
        "selector": {"istio": "ingressgateway"},
        "servers": [{**secure, "hosts": ["./*.example.com", "*"]}],
    }
    return Gateway.model_validate({"metadata": {"name": "front", "namespace": "shop"}, "spec": spec})


def gateway_with_listeners() -> Gateway:
    """Return a Gateway API Gateway with every section filled in."""
    allowed = {"namespaces": {"from": "All"}}
    listener = {"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"mode": "Terminate"}}
    full_listener = {**listener, "hostname": "*.example.com", "allowedRoutes": allowed}
    return Gateway.model_validate(
        {
            "apiVersion": "gateway.networking.k8s.io/v1",
            "metadata": {"name": "listeners", "namespace": "shop"},
            "spec": {"gatewayClassName": "istio", "listeners": [full_listener]},
        }
    )


def gateway_kinds() -> dict[str, StoreRecord]:
    """Return all examples by store key."""
    return {
        "config/httproute/shop/web": http_route(),
        "config/grpcroute/shop/web": grpc_route(),
        "config/referencegrant/shop/front": reference_grant(),
        "config/tcproute/shop/db": tcp_route(),
        "config/tlsroute/shop/mail": tls_route(),
        "config/gateway/shop/front": gateway(),
        "config/gateway/shop/listeners": gateway_with_listeners(),
    }
