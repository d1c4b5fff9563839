# SPDX-License-Identifier: Apache-2.0
"""Recognises the resources of other meshes and traffic managers, and names gtm's equivalent. Pure."""

from gtm.settings.validation_errors import FieldError

_PRODUCTS = {
    "linkerd.io": "Linkerd",
    "smi-spec.io": "SMI",
    "consul.hashicorp.com": "Consul",
    "appmesh.k8s.aws": "AWS App Mesh",
    "kuma.io": "Kuma",
    "k8gb.absa.oss": "k8gb",
}
"""Products by the suffix of their API groups."""
_KINDS_BY_REMEDY = {
    "use an HTTPRoute of gateway.networking.k8s.io": (
        "HTTPRoute HTTPRouteGroup ServiceProfile ServiceRouter ServiceSplitter TrafficSplit MeshHTTPRoute"
    ),
    "use a VirtualService of networking.istio.io": "VirtualService VirtualRouter GatewayRoute",
    "use an AuthorizationPolicy of security.istio.io; without one, all requests are allowed": (
        "AuthorizationPolicy Server ServerAuthorization MeshTLSAuthentication NetworkAuthentication "
        "ServiceIntentions TrafficTarget MeshTrafficPermission"
    ),
    "use a GlobalService and its spec.routing": (
        "ServiceResolver SamenessGroup ExportedServices Gslb MeshMultiZoneService"
    ),
    "use a DestinationRule": "ServiceDefaults ProxyDefaults VirtualNode MeshCircuitBreaker",
    "use a Cluster, or a Federation for another fleet": "Link PeeringAcceptor PeeringDialer",
    "use a ServiceEntry": "TerminatingGateway EgressNetwork MeshExternalService",
    "use rateLimits in the GlobalService": "HTTPLocalRateLimitPolicy MeshRateLimit",
    "use a Gateway of gateway.networking.k8s.io": "IngressGateway VirtualGateway MeshGateway",
}
_REMEDIES = {kind: remedy for remedy, kinds in _KINDS_BY_REMEDY.items() for kind in kinds.split()}


def other_product_notice(api_group: str, kind: str) -> FieldError | None:
    """Return a message for a resource of another traffic product, or None if the group is not one."""
    product = next(
        (name for suffix, name in _PRODUCTS.items() if f".{api_group}".endswith(f".{suffix}")), None
    )
    if product is None:
        return None
    return FieldError(
        field_path=("kind",),
        reason=f"{kind} of {api_group} belongs to {product}, and gtm does not apply it",
        fix_hint=_REMEDIES.get(kind, "gtm has no equivalent"),
    )
