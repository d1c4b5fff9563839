# SPDX-License-Identifier: Apache-2.0
"""Builds a service's resources for injected sidecars: its callers' routes and its pods' listeners. Pure.

They hold only service port numbers. The agent adds the cluster IPs and the container ports.
"""

import json
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from functools import lru_cache

from envoy.config.core.v3 import base_pb2
from envoy.config.listener.v3 import listener_pb2

from gtm.model.ids import ServiceKey
from gtm.model.sidecar import InboundPort, InjectedPort, PortsByLabels
from gtm.xds.ir.port import ServicePortConfig
from gtm.xds.ir.service import Service
from gtm.xds.resource import LISTENER, SIDECAR, Resource, make_resource
from gtm.xds.resources.http_filters import jwt_authn_rbac
from gtm.xds.resources.names import INJECTED_PREFIX, UNEXPORTED_PREFIX
from gtm.xds.resources.proto import proto_duration
from gtm.xds.sidecar import http, inbound
from gtm.xds.sidecar.authorization import SidecarTrustedIdentities

ORIGINAL_DESTINATION = "original-destination"
"""The Envoy cluster that connects to the address that the client dialled."""
GATEWAYS_THEN_DIRECT = "gateways-then-direct"
"""The Envoy cluster that tries the gateways, and the original destination on the last attempt."""
POLICY_METADATA = "gtm.has_policies"
"""The metadata namespace that marks a listener with security policies."""
ALLOW_RULES_METADATA = "gtm.has_allow_rules"
"""The metadata namespace that marks a listener that admits only the callers that a policy allows."""
SINGLE_ACTIVE_METADATA = "gtm.single_active"
"""The metadata namespace that marks a single-active service's listener. Its `port` is the gateway port."""
UNLISTED_PREFIX = "unlisted|"
"""The start of the name of a listener for a port that the GlobalService omits."""


class SidecarGatewayRequirement(Enum):
    """Whether a cluster's sidecars send their calls to a service through the gateways."""

    PREFERRED = auto()
    """Calls go directly while no gateway is reachable, unless the port's own policies need a gateway."""
    REQUIRED = auto()
    NEVER = auto()
    """The gateways do not offer the service to local callers."""
    SINGLE_ACTIVE = auto()
    """Calls of every protocol need a gateway, because the local endpoints may be passive."""


def injected_resource_name(service: ServiceKey) -> str:
    return f"{INJECTED_PREFIX}{service}"


def outbound_name(service: ServiceKey, port: int) -> str:
    return f"outbound|{service}|{port}"


def unlisted_name(service: ServiceKey, port: int, *, is_http: bool) -> str:
    return f"{UNLISTED_PREFIX}{service}|{port}|{'http' if is_http else 'tcp'}"


def build_injected_service(
    service: Service,
    injected_ports: Sequence[InjectedPort],
    trust: SidecarTrustedIdentities,
    gateway_use: SidecarGatewayRequirement,
    ports_by_labels: PortsByLabels,
) -> Resource:
    """Pack the resources of all ports, in the ports' order."""
    resources = _service_resources(service, injected_ports, trust, gateway_use)
    resources += _pod_variants(service, ports_by_labels, trust, gateway_use)
    return inbound.pack_resources(injected_resource_name(service.key), resources)


def build_unexported_service(
    service: Service,
    injected_ports: Sequence[InjectedPort],
    trust: SidecarTrustedIdentities,
    ports_by_labels: PortsByLabels,
) -> Resource:
    """Pack only the inbound resources. An empty result tells the agent that the service has no policies."""
    resources = []
    if any(port.as_http.has_policies or port.as_tcp.has_policies for port in injected_ports):
        resources = _service_resources(service, injected_ports, trust, SidecarGatewayRequirement.NEVER)
        resources += _pod_variants(service, ports_by_labels, trust, SidecarGatewayRequirement.NEVER)
    return inbound.pack_resources(f"{UNEXPORTED_PREFIX}{service.key}", resources)


def _pod_variants(
    service: Service,
    ports_by_labels: PortsByLabels,
    trust: SidecarTrustedIdentities,
    gateway_use: SidecarGatewayRequirement,
) -> Iterator[Resource]:
    """Yield the packed resources of each group of pods, named by its labels."""
    for labels, ports in ports_by_labels:
        name = json.dumps(dict(sorted(labels)))
        yield inbound.pack_resources(name, _service_resources(service, ports, trust, gateway_use))


@lru_cache(maxsize=1 << 10)
def resources_for_pod(packed: Resource, pod_labels: frozenset[tuple[str, str]]) -> Resource:
    """Return the resources of the pod's own group. Any other pod gets the policies of all groups."""
    variants = {
        frozenset(json.loads(resource.name).items()): resource
        for resource in inbound.unpack_resources(packed)
        if resource.type_url == SIDECAR
    }
    keys = {key for labels in variants for key, _ in labels}
    return variants.get(frozenset(label for label in pod_labels if label[0] in keys), packed)


def _service_resources(
    service: Service,
    injected_ports: Sequence[InjectedPort],
    trust: SidecarTrustedIdentities,
    gateway_use: SidecarGatewayRequirement,
) -> list[Resource]:
    resources = list(jwt_authn_rbac.build_jwks_clusters(policy.as_http.security for policy in injected_ports))
    policy_by_port = {policy.as_http.port: policy for policy in injected_ports}
    for port in service.ports:
        policy = policy_by_port.pop(port.number, None)
        if policy is None:
            continue
        *routes, listener = _inbound_resources(service.key, port, policy, trust)
        if gateway_use is SidecarGatewayRequirement.SINGLE_ACTIVE:
            listener = _mark_single_active(listener, port)
        resources += [*routes, listener]
        if port.protocol == "http" and gateway_use is not SidecarGatewayRequirement.NEVER:
            has_policies = _has_gateway_policies(service, port, policy)
            may_call_directly = gateway_use is SidecarGatewayRequirement.PREFERRED and not has_policies
            resources.append(_outbound_routes(service, port, may_fall_back_to_direct=may_call_directly))
    for number, policy in policy_by_port.items():
        # Only the agent knows the protocol of an unlisted port, so it gets a listener for each.
        for is_http, inbound_port in ((True, policy.as_http), (False, policy.as_tcp)):
            name = unlisted_name(service.key, number, is_http=is_http)
            resources.extend(_listener_resources(name, inbound_port, trust, gateways_use_mutual_tls=False))
    return resources


def _mark_single_active(resource: Resource, port: ServicePortConfig) -> Resource:
    listener = listener_pb2.Listener.FromString(resource.body)
    metadata = listener.metadata.filter_metadata.get_or_create(SINGLE_ACTIVE_METADATA)
    if port.protocol == "tls" or (port.protocol == "tcp" and port.gateway_port):
        metadata["port"] = port.gateway_port
    return make_resource(LISTENER, resource.name, listener)


def _has_gateway_policies(service: Service, port: ServicePortConfig, injected_port: InjectedPort) -> bool:
    """Return whether a plaintext call to the local Service would skip or violate a policy."""
    return bool(
        injected_port.as_http.has_policies
        or service.rate_limits.limits
        or service.http_rules
        or port.backend.tls_modes - {"DISABLE"}
    )


def _outbound_routes(service: Service, port: ServicePortConfig, *, may_fall_back_to_direct: bool) -> Resource:
    route = http.route_to_gateways()
    # The cluster IP selects the service, whichever name the client used.
    host = service.hosts.domains[0]
    route.route.host_rewrite_literal = f"{host}:{port.number}" if port.is_additional else host
    if may_fall_back_to_direct:
        route.route.cluster = GATEWAYS_THEN_DIRECT
        route.route.retry_policy.num_retries.value = http.GATEWAY_ATTEMPTS
        route.route.retry_policy.retry_back_off.base_interval.CopyFrom(proto_duration(0.002))
    return http.route_configuration(outbound_name(service.key, port.number), [route])


def _inbound_resources(
    service: ServiceKey, port: ServicePortConfig, injected_port: InjectedPort, trust: SidecarTrustedIdentities
) -> Iterator[Resource]:
    name = f"inbound|{service}|{port.number}"
    tls_modes = port.backend.tls_modes
    application_terminates_tls = bool(tls_modes & {"SIMPLE", "MUTUAL"})
    is_http = port.protocol == "http" and not application_terminates_tls
    inbound_port = injected_port.as_http if is_http else injected_port.as_tcp
    return _listener_resources(
        name,
        inbound_port,
        trust,
        gateways_use_mutual_tls="ISTIO_MUTUAL" in tls_modes,
        has_workload_rules=port.protocol != "http" and inbound.has_workload_rules(inbound_port, trust),
    )


def _listener_resources(
    name: str,
    inbound_port: InboundPort,
    trust: SidecarTrustedIdentities,
    *,
    gateways_use_mutual_tls: bool,
    has_workload_rules: bool = False,
) -> Iterator[Resource]:
    listener = inbound.build_listener(name, ORIGINAL_DESTINATION, inbound_port, trust, tcp_idle_timeout_s=0)
    if inbound_port.protocol == "http1":
        yield inbound.build_routes(name, ORIGINAL_DESTINATION, inbound_port, trust)
    elif has_workload_rules:
        inbound.admit_authorized_connections(listener, inbound_port, trust)
    elif inbound_port.accepts_plaintext and not gateways_use_mutual_tls:
        _keep_only_plaintext(listener)
    listener.bind_to_port.value = False
    listener.traffic_direction = base_pb2.INBOUND
    if inbound_port.has_policies:
        listener.metadata.filter_metadata.get_or_create(POLICY_METADATA)
    if inbound_port.security.allow is not None:
        listener.metadata.filter_metadata.get_or_create(ALLOW_RULES_METADATA)
    yield make_resource(LISTENER, name, listener)


def _keep_only_plaintext(listener: listener_pb2.Listener) -> None:
    """Stop waiting for a TLS handshake, because the wait delays protocols in which the server is first."""
    listener.ClearField("listener_filters")
    del listener.filter_chains[0]
