# SPDX-License-Identifier: Apache-2.0
"""The Gateway API `TCPRoute` and `TLSRoute` resources, which route non-HTTP connections."""

from typing import Literal

from pydantic import Field

from gtm.model.document.gateway_api.http_route import BackendRefPart, HostnamePattern, ParentRefPart
from gtm.model.document_base import NamespacedBase, Part

ConnectionRouteApiVersion = Literal[
    "gateway.networking.k8s.io/v1alpha2", "gateway.networking.k8s.io/v1alpha3", "gateway.networking.k8s.io/v1"
]
"""Every cluster that has these kinds serves the first version."""


class ConnectionBackendPart(BackendRefPart):
    """A TCP or TLS backend and its share of the connections."""

    weight: int = Field(default=1, ge=0, le=1_000_000)
    """Weight relative to the other backends."""


class ConnectionRulePart(Part):
    """A routing rule for connections."""

    name: str = ""
    """Descriptive name."""
    backend_refs: tuple[ConnectionBackendPart, ...] = Field(default=(), max_length=16)
    """Backends that receive the connections. Without any, connections are closed."""


class TcpRouteSpec(Part):
    """Routes TCP connections by the port on which they arrive."""

    parent_refs: tuple[ParentRefPart, ...] = ()
    """Services (for their in-cluster callers) and Gateways (whose listeners give the ports) to attach to."""
    rules: tuple[ConnectionRulePart, ...] = Field(min_length=1, max_length=1)
    """The routing rule."""


class TlsRouteSpec(TcpRouteSpec):
    """Routes TLS connections by server name (SNI)."""

    hostnames: tuple[HostnamePattern, ...] = Field(default=(), max_length=16)
    """Server names, or wildcards such as `*.example.com`, among the hosts of TLS services. The default is the
    hosts of the route's backends."""


class TCPRoute(NamespacedBase):
    """`TCPRoute` of Gateway API."""

    api_version: ConnectionRouteApiVersion = "gateway.networking.k8s.io/v1alpha2"
    kind: Literal["TCPRoute"] = "TCPRoute"
    spec: TcpRouteSpec


class TLSRoute(NamespacedBase):
    """`TLSRoute` of Gateway API."""

    api_version: ConnectionRouteApiVersion = "gateway.networking.k8s.io/v1"
    kind: Literal["TLSRoute"] = "TLSRoute"
    spec: TlsRouteSpec
