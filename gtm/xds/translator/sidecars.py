# SPDX-License-Identifier: Apache-2.0
"""Builds the part of an assignment that configures the inbound side of the cluster's sidecars. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from gtm.model.document import (
    AuthorizationPolicy,
    GlobalService,
    PeerAuthentication,
    RequestAuthentication,
    Sidecar,
    WorkloadIdentity,
)
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.sidecar import InboundPort
from gtm.model.workload_identity import WorkloadTrust, read_workload_trust
from gtm.model.world import World
from gtm.policy.incremental.memo import Memo
from gtm.policy.index.by_kind import DocumentsByKind
from gtm.policy.translate.sidecar_ingress import inbound_ports
from gtm.xds.resource import Resource
from gtm.xds.resources.names import gateway_id
from gtm.xds.sidecar.authorization import SidecarTrust
from gtm.xds.sidecar.inbound import build_inbound


@dataclass(frozen=True, slots=True)
class FleetSidecars:
    """The inbound ports of all services that have any, and the fleet's identity settings."""

    ports: Mapping[ServiceKey, tuple[InboundPort, ...]]
    identity: WorkloadIdentity
    trust: WorkloadTrust

    def resources(
        self, cluster: ClusterName, trust_domain: str, exported: Iterable[ServiceKey], memo: Memo
    ) -> dict[str, Resource]:
        """Build the inbound resources of a cluster's exported services, by name."""
        trust = SidecarTrust(
            trust_domain=trust_domain,
            gateway_spiffe_id=gateway_id(trust_domain, cluster),
            mesh_trust_domains=tuple(
                mesh.trust_domain for mesh in self.identity.spec.meshes if mesh.covers(cluster)
            ),
            fleet_trust=self.trust,
        )
        return {
            str(key): memo.call(key, build_inbound, key, self.ports[key], trust)
            for key in exported
            if key in self.ports
        }


def read_sidecars(world: World, memo: Memo) -> FleetSidecars | None:
    """Return the fleet's inbound ports, or None without a WorkloadIdentity or without any `ingress`."""
    identity, documents = world.workload_identity(), DocumentsByKind(world, memo)
    trust = read_workload_trust(identity, world.clusters().values())
    if (
        identity is None
        or trust is None
        or not any(sidecar.spec.ingress for sidecar in documents.of(Sidecar))
    ):
        return None
    ports = memo.call(
        "",
        inbound_ports,
        documents.of(GlobalService),
        documents.of(Sidecar),
        documents.of(AuthorizationPolicy),
        documents.of(RequestAuthentication),
        documents.of(PeerAuthentication),
    )
    return FleetSidecars(ports, identity, trust)
