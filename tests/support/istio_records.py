# SPDX-License-Identifier: Apache-2.0
"""One example of each Istio resource in the store."""

from gtm.model.document import (
    AuthorizationPolicy,
    DestinationRule,
    EnvoyFilter,
    PeerAuthentication,
    RequestAuthentication,
    ServiceEntry,
    VirtualService,
)
from gtm.store.codec import StoreRecord


def destination_rule() -> DestinationRule:
    """Return a DestinationRule with every locality setting."""
    setting = {
        "enabled": True,
        "distribute": [{"from": "eu/*", "to": {"eu/*": 80, "us": 20}}],
        "failover": [{"from": "eu", "to": "us"}],
        "failoverPriority": ["topology.istio.io/network", "version=v1"],
    }
    return DestinationRule.model_validate(
        {
            "apiVersion": "networking.istio.io/v1beta1",
            "kind": "DestinationRule",
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"host": "web.shop", "trafficPolicy": {"loadBalancer": {"localityLbSetting": setting}}},
        }
    )


def security() -> dict[str, StoreRecord]:
    """Return Istio's security resources by store key, with every section filled in."""
    metadata = {"name": "web", "namespace": "shop"}
    source = {"principals": ["td/ns/a/sa/b"], "notIpBlocks": ["10.0.0.0/8"]}
    rule = {
        "from": [{"source": source}],
        "to": [{"operation": {"methods": ["GET"], "paths": ["/a/*"]}}],
        "when": [{"key": "request.auth.claims[group]", "values": ["x"]}],
    }
    token = {
        "issuer": "https://issuer.example",
        "jwksUri": "https://issuer.example/keys",
        "audiences": ["web"],
        "fromHeaders": [{"name": "x-token"}],
        "timeout": "2s",
        "outputClaimToHeaders": [{"header": "x-subject", "claim": "sub"}],
    }
    access = {"selector": {"matchLabels": {"app": "web"}}, "action": "DENY", "rules": [rule]}
    authentication = {"targetRefs": [{"kind": "Service", "name": "web"}], "jwtRules": [token]}
    mutual = {"mtls": {"mode": "STRICT"}, "portLevelMtls": {"80": {"mode": "UNSET"}}}
    header = {"apiVersion": "security.istio.io/v1beta1", "metadata": metadata}
    return {
        "config/peerauthentication/shop/web": PeerAuthentication.model_validate({**header, "spec": mutual}),
        "config/authorizationpolicy/shop/web": AuthorizationPolicy.model_validate({**header, "spec": access}),
        "config/requestauthentication/shop/web": RequestAuthentication.model_validate(
            {**header, "spec": authentication}
        ),
    }


def envoy_filter() -> EnvoyFilter:
    """Return an EnvoyFilter with every section filled in."""
    inner = {"name": "envoy.filters.network.http_connection_manager", "subFilter": {"name": "envoy.lua"}}
    match = {"context": "GATEWAY", "listener": {"portNumber": 443, "filterChain": {"filter": inner}}}
    lua = "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"
    value = {"name": "lua", "typed_config": {"@type": lua}, "disabled": False}
    added = {"operation": "INSERT_BEFORE", "value": value, "filterClass": "AUTHZ"}
    route_match = {"routeConfiguration": {"vhost": {"name": "web", "route": {"action": "ROUTE"}}}}
    return EnvoyFilter.model_validate(
        {
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {
                "workloadSelector": {"labels": {"app": "web"}},
                "priority": -1,
                "configPatches": [
                    {"applyTo": "HTTP_FILTER", "match": match, "patch": added},
                    {"applyTo": "HTTP_ROUTE", "match": route_match, "patch": {"operation": "REMOVE"}},
                ],
            },
        }
    )


def virtual_service() -> VirtualService:
    """Return a VirtualService with every section filled in."""
    redirect_match = {"match": [{"uri": {"prefix": "/old"}, "headers": {"x-a": {"regex": "a+"}, "x-b": {}}}]}
    return VirtualService.model_validate(
        {
            "apiVersion": "networking.istio.io/v1alpha3",
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {
                "hosts": ["web"],
                "http": [
                    {**redirect_match, "redirect": {"uri": "/new", "redirectCode": 302}},
                    {
                        "route": [
                            {"destination": {"host": "web", "subset": "v1"}, "weight": 90},
                            {"destination": {"host": "cart.shop.global"}, "weight": 10},
                        ],
                        "timeout": "1m30s",
                        "retries": {"attempts": 3, "perTryTimeout": "0.5s", "retryOn": "5xx,429"},
                        "fault": {"delay": {"fixedDelay": "5s", "percentage": {"value": 0.1}}},
                        "mirror": {"host": "cart"},
                        "corsPolicy": {"allowOrigins": [{"exact": "https://a.example"}], "maxAge": "24h"},
                        "headers": {"request": {"set": {"x-env": "test"}}},
                    },
                ],
            },
        }
    )


def service_entry() -> ServiceEntry:
    """Return a ServiceEntry for a host outside all clusters."""
    endpoint = {"address": "192.0.2.1", "ports": {"https": 8443}, "labels": {"track": "canary"}, "weight": 2}
    port = {"number": 80, "name": "https", "protocol": "HTTP", "targetPort": 443}
    spec = {
        "hosts": ["api.example.org"],
        "ports": [port],
        "resolution": "STATIC",
        "endpoints": [endpoint],
    }
    return ServiceEntry.model_validate({"metadata": {"name": "api", "namespace": "shop"}, "spec": spec})
