# SPDX-License-Identifier: Apache-2.0
"""Builds the part of an assignment that configures the cluster's sidecars. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from gtm.model.document import (
    AuthorizationPolicy,
    GlobalService,
    PeerAuthentication,
    RequestAuthentication,
    Sidecar,
    WorkloadIdentity,
)
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.sidecar import InboundPort, InjectedPort, PortsByLabels
from gtm.model.workload_identity import WorkloadTrust, read_workload_trust
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.by_kind import DocumentsByKind
from gtm.policy.translate.authorization import by_target
from gtm.policy.translate.endpoint_groups import read_endpoints, with_endpoints
from gtm.policy.translate.pod_policies import pod_policies
from gtm.policy.translate.sidecar_ingress import inbound_ports, injected_ports, injected_ports_by_labels
from gtm.xds.ir.service import Service
from gtm.xds.resource import Resource
from gtm.xds.resources.names import gateway_id
from gtm.xds.sidecar.authorization import SidecarTrustedIdentities
from gtm.xds.sidecar.inbound import build_inbound
from gtm.xds.sidecar.injected_service import (
    SidecarGatewayRequirement,
    build_injected_service,
    build_unexported_service,
)
from gtm.xds.sidecar.pod_policies import build_pod_policies


@dataclass(frozen=True, slots=True)
class FleetSidecarPolicies:
    """The inbound ports of all services that have any, and the fleet's identity settings."""

    inbound_ports: Mapping[ServiceKey, tuple[InboundPort, ...]]
    mesh_identity_settings: WorkloadIdentity
    trust_domain_settings: WorkloadTrust
    injected_ports: Mapping[ServiceKey, tuple[InjectedPort, ...]] = field(default_factory=dict)
    pod_policies: Resource | None = None
    ports_by_labels: Mapping[ServiceKey, PortsByLabels] = field(default_factory=dict)

    def resources(
        self,
        cluster: ClusterName,
        trust_domain: str,
        exported_services: Iterable[tuple[Service, SidecarGatewayRequirement]],
        memo: Memo,
        other_services: Iterable[Service] = (),
    ) -> dict[str, Resource]:
        """Build the sidecar resources of a cluster, by name.

        The cluster may have pods of the `other_services` too, such as during a gap in their export.
        """
        trust = SidecarTrustedIdentities(
            trust_domain=trust_domain,
            gateway_spiffe_id=gateway_id(trust_domain, cluster),
            local_mesh_trust_domains=tuple(
                mesh.trust_domain for mesh in self.mesh_identity_settings.spec.meshes if mesh.covers(cluster)
            ),
            fleet_trust=self.trust_domain_settings,
        )
        resources = [self.pod_policies] if self.pod_policies and trust.local_mesh_trust_domains else []
        for service, gateway_use in (*exported_services, *((other, None) for other in other_services)):
            key = service.key
            if key in self.inbound_ports:
                resources.append(memo.call(key, build_inbound, key, self.inbound_ports[key], trust))
            # Without a mesh, the gateways would reject the sidecars' certificates.
            if trust.local_mesh_trust_domains and (ports := self.injected_ports.get(key)):
                by_labels = self.ports_by_labels.get(key, ())
                resources.append(
                    memo.call(key, build_unexported_service, service, ports, trust, by_labels)
                    if gateway_use is None
                    else memo.call(key, build_injected_service, service, ports, trust, gateway_use, by_labels)
                )
        return {resource.name: resource for resource in resources}


def read_sidecars(world: World, memo: Memo) -> FleetSidecarPolicies | None:
    """Return the fleet's inbound ports, or None without a WorkloadIdentity."""
    identity, documents = world.workload_identity(), DocumentsByKind(world, memo)
    trust = read_workload_trust(identity, world.clusters().values())
    if identity is None or trust is None:
        return None
    declared = {service.service: service for service in documents.of(GlobalService)}
    services = list(with_endpoints(declared, read_endpoints(world, memo), memo, "sidecars").values())
    ports = memo.call(
        "",
        inbound_ports,
        services,
        documents.of(Sidecar),
        documents.of(AuthorizationPolicy),
        documents.of(RequestAuthentication),
        documents.of(PeerAuthentication),
    )
    for_pods = memo.call(
        "",
        _pod_policies,
        documents.of(GlobalService),
        documents.of(AuthorizationPolicy),
        world.observed_services,
    )
    injected, by_labels = _read_injected_ports(services, documents, memo)
    return FleetSidecarPolicies(ports, identity, trust, injected, for_pods, by_labels)


def _pod_policies(
    services: list[GlobalService], policies: list[AuthorizationPolicy], observed: frozenset[ServiceKey]
) -> Resource | None:
    translated = pod_policies(services, policies)
    return build_pod_policies(translated, observed) if translated or observed else None


def _read_injected_ports(
    services: Iterable[GlobalService], documents: DocumentsByKind, memo: Memo
) -> tuple[dict[ServiceKey, tuple[InjectedPort, ...]], dict[ServiceKey, PortsByLabels]]:
    policies = by_target(documents.of(AuthorizationPolicy))
    jwt_rules = by_target(documents.of(RequestAuthentication))
    peer_rules = by_target(documents.of(PeerAuthentication))
    ports, by_labels = {}, {}
    for service in services:
        key = service.service
        inputs = service, policies.of(service), jwt_rules.of(service), peer_rules.of(service)
        ports[key] = memo.call(key, injected_ports, *inputs)
        by_labels[key] = memo.call(key, injected_ports_by_labels, *inputs)
    return ports, by_labels
