# SPDX-License-Identifier: Apache-2.0
"""Matches a Kubernetes Service's ports with the resources that the manager built for them. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_pb2

from gtm.model.interception import ExportedKubernetesService
from gtm.model.sidecar import OTHER_PORTS
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, Resource
from gtm.xds.sidecar import http
from gtm.xds.sidecar.inbound import unpack_resources
from gtm.xds.sidecar.injected_service import (
    ALLOW_RULES_METADATA,
    POLICY_METADATA,
    SINGLE_ACTIVE_METADATA,
    UNLISTED_PREFIX,
    outbound_name,
    unlisted_name,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePortResources:
    """A Kubernetes Service's port with its resources. Only HTTP ports have routes."""

    number: int
    target_port: int | str
    inbound_listener: listener_pb2.Listener
    listener_dependencies: Sequence[Resource]
    outbound_routes: Resource | None

    @property
    def global_number(self) -> int:
        """The port's number in the GlobalService."""
        return self.inbound_listener.address.socket_address.port_value

    @property
    def has_policies(self) -> bool:
        return POLICY_METADATA in self.inbound_listener.metadata.filter_metadata

    @property
    def is_listed(self) -> bool:
        """Whether the GlobalService has this port."""
        return not self.inbound_listener.name.startswith(UNLISTED_PREFIX)

    @property
    def has_allow_rules(self) -> bool:
        return ALLOW_RULES_METADATA in self.inbound_listener.metadata.filter_metadata

    @property
    def needs_inbound_proxy(self) -> bool:
        """Whether the server's sidecar has a policy to enforce, or mutual TLS to terminate."""
        chains = self.inbound_listener.filter_chains
        return self.has_policies or any(chain.HasField("transport_socket") for chain in chains)

    @property
    def is_single_active(self) -> bool:
        return SINGLE_ACTIVE_METADATA in self.inbound_listener.metadata.filter_metadata

    @property
    def gateway_port(self) -> int | None:
        """The gateway port of a single-active TCP or TLS port, if any. 0 means the egress listener."""
        metadata = self.inbound_listener.metadata.filter_metadata.get(SINGLE_ACTIVE_METADATA)
        return (
            int(metadata.fields["port"].number_value) if metadata is not None and "port" in metadata else None
        )

    @property
    def uses_gateways(self) -> bool:
        return self.is_single_active or self.outbound_routes is not None

    @property
    def requires_gateways(self) -> bool:
        """Whether a direct call would skip or violate one of gtm's policies."""
        if self.outbound_routes is None:
            return self.is_single_active
        routes = route_pb2.RouteConfiguration.FromString(self.outbound_routes.body).virtual_hosts[0].routes
        return any(route.route.cluster == http.GATEWAYS for route in routes)

    def intercepted_ips(self, service: ExportedKubernetesService) -> tuple[str, ...]:
        """Return the Service's cluster IPs, unless it opts out. A single-active service cannot opt out."""
        return service.intercepted_cluster_ips + (service.opted_out_ips if self.is_single_active else ())


def service_ports(
    service: ExportedKubernetesService, packed_resources: Resource
) -> Iterator[ServicePortResources]:
    resources = unpack_resources(packed_resources)
    routes = {resource.name: resource for resource in resources if resource.type_url == ROUTE}
    jwks_clusters = [resource for resource in resources if resource.type_url == CLUSTER]
    listeners = [
        listener_pb2.Listener.FromString(resource.body)
        for resource in resources
        if resource.type_url == LISTENER and not resource.name.startswith(UNLISTED_PREFIX)
    ]
    listener_by_port = {listener.address.socket_address.port_value: listener for listener in listeners}
    if listeners and next(iter(listener_by_port)) not in dict(service.target_ports):
        # As on the gateways, the first ports correspond even if their numbers differ.
        first_number, _ = service.target_ports[0]
        listener_by_port.setdefault(first_number, listeners[0])
    for number, target in service.target_ports:
        listener = listener_by_port.get(number) or _unlisted_listener(service, number, resources)
        if listener is None:
            continue
        global_port = listener.address.socket_address.port_value
        inbound_routes = routes.get(listener.name)
        yield ServicePortResources(
            number=number,
            target_port=target,
            inbound_listener=listener,
            listener_dependencies=[inbound_routes, *jwks_clusters] if inbound_routes else [],
            outbound_routes=routes.get(outbound_name(service.key, global_port)),
        )


def _unlisted_listener(
    service: ExportedKubernetesService, service_port: int, service_resources: Iterable[Resource]
) -> listener_pb2.Listener | None:
    """Return the listener for a port that the GlobalService omits, if the service has any policy."""
    listeners = {resource.name: resource for resource in service_resources if resource.type_url == LISTENER}
    for number in (service_port, OTHER_PORTS):
        name = unlisted_name(service.key, number, is_http=service_port in service.http_ports)
        if name in listeners:
            return listener_pb2.Listener.FromString(listeners[name].body)
    return None
