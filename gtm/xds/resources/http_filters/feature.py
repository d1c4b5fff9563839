# SPDX-License-Identifier: Apache-2.0
"""The interface between an HTTP feature and the builders of listeners and virtual hosts."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.ids import ClusterName
from gtm.model.security import ServiceSecurity
from gtm.model.telemetry import FleetTelemetry
from gtm.model.traffic import HttpRoutingRule
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resources.names import ListenerName
from gtm.xds.resources.route.client_locality import TaggedClientLocalities

ALL_LISTENERS = frozenset(ListenerName)
OUTBOUND_LISTENERS = frozenset({ListenerName.EGRESS, ListenerName.PUBLIC})
"""The listeners that receive a request first, and that apply the routing rules."""


class IngressCallerKind(Enum):
    """The HTTP filter chains of the ingress listener, named after their callers."""

    GATEWAYS = auto()
    PARTNER = auto()
    PLAINTEXT = auto()


class SharedChainContext(NamedTuple):
    """The input for one HTTP filter chain. It names no service, because a change drains the chain."""

    listener: ListenerName
    """The listener that has the chain."""
    cluster: ClusterName
    """The gateway's own cluster."""
    jwt_policies: tuple[ServiceSecurity, ...]
    """The security policies of all services that validate JWTs on this listener."""
    telemetry: FleetTelemetry
    """The access logs, metrics and tracer of all services."""
    ingress_chain: IngressCallerKind | None = None
    """Which chain of the ingress listener this is. None on the other listeners."""
    gateway_spiffe_ids: tuple[str, ...] = ()
    """The SPIFFE IDs of the fleet's gateways. Only the ingress listener has them."""
    client_localities: TaggedClientLocalities = TaggedClientLocalities()
    """The localities of clients. Only the public listener has them."""


class HostContext(NamedTuple):
    """The input for the virtual host of one HTTP port. The builder merges a service's ports afterwards."""

    listener: ListenerName
    """The listener whose route configuration gets the virtual host."""
    service: Service
    """The service that the virtual host belongs to."""
    port: ServicePortConfig
    """The port of `service` that the routes serve."""
    is_attached_host: bool = False
    """The virtual host serves one of `ServiceHostNames.attached`, not the service's own domains."""


RouteHook = Callable[[route_components_pb2.Route, HttpRoutingRule], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpFeature:
    """One feature of the shared HTTP listeners. It sets only the hooks that it needs."""

    listeners: frozenset[ListenerName]
    """The listeners for which the builders call the hooks."""
    build_filters: Callable[[SharedChainContext], list[hcm_pb2.HttpFilter]] | None = None
    """Returns the feature's HTTP filters for one filter chain."""
    configure_manager: Callable[[hcm_pb2.HttpConnectionManager, SharedChainContext], None] | None = None
    """Changes other fields of the connection manager."""
    configure_virtual_host: Callable[[route_components_pb2.VirtualHost, HostContext], None] | None = None
    """Changes a virtual host, which already has all its routes."""
    configure_route: RouteHook | None = None
    """Changes a route that was built from a rule. The ingress listener has no such routes."""
