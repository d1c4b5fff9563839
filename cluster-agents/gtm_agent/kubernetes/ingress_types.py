# SPDX-License-Identifier: Apache-2.0
"""The fields of Ingresses (networking.k8s.io/v1), and of Gateways, ListenerSets and routes
(gateway.networking.k8s.io/v1), that the agent reads.
"""

import msgspec

from gtm.kubernetes.objects import KubernetesObject
from gtm_agent.kubernetes.service_export import KubeStatusCondition


class BackendPort(msgspec.Struct, frozen=True, gc=False):
    """`backend.service.port`, which has either a name or a number."""

    name: str = ""
    number: int = 0


class BackendService(msgspec.Struct, frozen=True, gc=False):
    """`backend.service`."""

    name: str = ""
    port: BackendPort = BackendPort()


class IngressBackend(msgspec.Struct, frozen=True, gc=False):
    """`backend`. `service` is None for other kinds of backend."""

    service: BackendService | None = None


class HttpIngressPath(msgspec.Struct, frozen=True, gc=False):
    """An entry of `http.paths`."""

    backend: IngressBackend = IngressBackend()
    path: str = ""


class HttpIngressPaths(msgspec.Struct, frozen=True):
    """`http` of a rule."""

    paths: tuple[HttpIngressPath, ...] = ()


class IngressRule(msgspec.Struct, frozen=True):
    """An entry of `rules`. An empty host matches every host."""

    host: str = ""
    http: HttpIngressPaths | None = None


class KubeIngressTlsEntry(msgspec.Struct, frozen=True):
    """An entry of `tls`."""

    hosts: tuple[str, ...] | None = None


class IngressSpec(msgspec.Struct, frozen=True, rename="camel"):
    rules: tuple[IngressRule, ...] | None = None
    tls: tuple[KubeIngressTlsEntry, ...] | None = None
    default_backend: IngressBackend | None = None


class PortStatus(msgspec.Struct, frozen=True, gc=False):
    """An entry of a load balancer's `ports`."""

    port: int = 0
    protocol: str = "TCP"


class IngressLoadBalancerAddress(msgspec.Struct, frozen=True):
    """A load balancer that an ingress controller published, with either `ip` or `hostname`."""

    ip: str = ""
    hostname: str = ""
    ports: tuple[PortStatus, ...] | None = None


class IngressLoadBalancerStatus(msgspec.Struct, frozen=True):
    """`status.loadBalancer`."""

    ingress: tuple[IngressLoadBalancerAddress, ...] | None = None


class IngressStatus(msgspec.Struct, frozen=True, rename="camel"):
    load_balancer: IngressLoadBalancerStatus = IngressLoadBalancerStatus()


class Ingress(KubernetesObject, frozen=True, rename="camel"):
    """networking.k8s.io/v1 Ingress."""

    spec: IngressSpec = IngressSpec()
    status: IngressStatus = IngressStatus()


class KubeGatewayListener(msgspec.Struct, frozen=True, gc=False):
    """An entry of `listeners`. An unset hostname matches every host."""

    name: str = ""
    port: int = 0
    protocol: str = ""
    hostname: str | None = None


class _ListenerNamespaces(msgspec.Struct, frozen=True, gc=False):
    """`allowedListeners.namespaces`. `from` is All, Same, Selector or None."""

    source: str = msgspec.field(default="None", name="from")


class _AllowedListeners(msgspec.Struct, frozen=True, gc=False):
    namespaces: _ListenerNamespaces = _ListenerNamespaces()


class KubeGatewaySpec(msgspec.Struct, frozen=True, rename="camel"):
    listeners: tuple[KubeGatewayListener, ...] = ()
    allowed_listeners: _AllowedListeners = _AllowedListeners()


class KubeGatewayAddress(msgspec.Struct, frozen=True, gc=False):
    """An entry of `status.addresses`."""

    value: str = ""
    type: str | None = None


class KubeGatewayStatus(msgspec.Struct, frozen=True):
    addresses: tuple[KubeGatewayAddress, ...] | None = None


class KubeGateway(KubernetesObject, frozen=True, rename="camel"):
    """gateway.networking.k8s.io Gateway."""

    spec: KubeGatewaySpec = KubeGatewaySpec()
    status: KubeGatewayStatus = KubeGatewayStatus()


class ParentRef(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """The parent of a route or a ListenerSet. The default kind is Gateway."""

    name: str = ""
    namespace: str | None = None
    kind: str = "Gateway"
    section_name: str | None = None
    port: int | None = None


class _ListenerSetSpec(msgspec.Struct, frozen=True, rename="camel"):
    parent_ref: ParentRef = ParentRef()
    listeners: tuple[KubeGatewayListener, ...] = ()


class _ListenerSetStatus(msgspec.Struct, frozen=True):
    conditions: tuple[KubeStatusCondition, ...] | None = None


class KubeListenerSet(KubernetesObject, frozen=True, rename="camel"):
    """gateway.networking.k8s.io ListenerSet, or gateway.networking.x-k8s.io XListenerSet."""

    spec: _ListenerSetSpec = _ListenerSetSpec()
    status: _ListenerSetStatus = _ListenerSetStatus()


class BackendRef(msgspec.Struct, frozen=True, gc=False):
    """The backend of a route rule. The default kind is Service."""

    name: str = ""
    namespace: str | None = None
    kind: str = "Service"
    port: int | None = None
    weight: int = 1


class _RequestRedirect(msgspec.Struct, frozen=True, gc=False):
    """`requestRedirect`. An unset hostname means the request's host."""

    hostname: str | None = None


class _RouteFilter(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """An entry of `filters`."""

    request_redirect: _RequestRedirect | None = None


class _PathMatch(msgspec.Struct, frozen=True, gc=False):
    """`path` of a match."""

    value: str = "/"


class RouteMatch(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of `matches`. Only the presence of `headers` and `query_params` matters."""

    path: _PathMatch = _PathMatch()
    headers: tuple[object, ...] | None = None
    query_params: tuple[object, ...] | None = None


class KubeRouteRule(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of `rules`."""

    backend_refs: tuple[BackendRef, ...] | None = None
    filters: tuple[_RouteFilter, ...] | None = None
    matches: tuple[RouteMatch, ...] | None = None


class RouteSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of an HTTPRoute, GRPCRoute or TLSRoute."""

    parent_refs: tuple[ParentRef, ...] | None = None
    hostnames: tuple[str, ...] | None = None
    rules: tuple[KubeRouteRule, ...] | None = None


class ParentStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The status that a Gateway's controller reports for a route."""

    parent_ref: ParentRef = ParentRef()
    conditions: tuple[KubeStatusCondition, ...] = ()
    controller_name: str = ""


class RouteStatus(msgspec.Struct, frozen=True):
    parents: tuple[ParentStatus, ...] | None = None


class KubeRoute(KubernetesObject, frozen=True, rename="camel"):
    """gateway.networking.k8s.io HTTPRoute, GRPCRoute or TLSRoute."""

    spec: RouteSpec = RouteSpec()
    status: RouteStatus = RouteStatus()
