# SPDX-License-Identifier: Apache-2.0
"""Groups all resources by kind, as the input of the analysis rules."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from gtm.model.document import (
    AuthorizationPolicy,
    ClientMap,
    Cluster,
    DestinationRule,
    DnsPublication,
    DnsZone,
    Document,
    EnvoyFilter,
    Federation,
    Gateway,
    GlobalService,
    GRPCRoute,
    HTTPRoute,
    PeerAuthentication,
    ReferenceGrant,
    RegionTable,
    RequestAuthentication,
    Rollout,
    ServiceEntry,
    Sidecar,
    TCPRoute,
    Telemetry,
    TelemetryProviders,
    TLSRoute,
    VirtualService,
    WasmPlugin,
    Witness,
    WorkloadIdentity,
)
from gtm.model.document.cluster import ClusterSpec
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.workload_identity import WorkloadTrust, read_workload_trust
from gtm.policy.translate.egress_gateway import inline_egress_gateway_routes
from gtm.policy.translate.mixer_quota import MixerResources, read_mixer


@dataclass(frozen=True, slots=True, kw_only=True)
class DocumentSet:
    """All resources by kind, oldest first."""

    clusters: Mapping[str, Cluster]
    witnesses: Mapping[str, Witness]
    services: Sequence[GlobalService]
    zones: Sequence[DnsZone]
    client_maps: Sequence[ClientMap]
    tables: Sequence[RegionTable]
    publications: Sequence[DnsPublication] = ()
    rules: Sequence[DestinationRule] = ()
    virtual_services: Sequence[VirtualService] = ()
    gateway_routes: Sequence[HTTPRoute | GRPCRoute] = ()
    gateway_connections: Sequence[TCPRoute | TLSRoute] = ()
    gateways: Sequence[Gateway] = ()
    grants: Sequence[ReferenceGrant] = ()
    entries: Sequence[ServiceEntry] = ()
    peers: Sequence[PeerAuthentication] = ()
    policies: Sequence[AuthorizationPolicy] = ()
    tokens: Sequence[RequestAuthentication] = ()
    mixer: MixerResources = MixerResources()
    telemetries: Sequence[Telemetry] = ()
    providers: Sequence[TelemetryProviders] = ()
    federations: Sequence[Federation] = ()
    filters: Sequence[EnvoyFilter] = ()
    rollouts: Sequence[Rollout] = ()
    sidecars: Sequence[Sidecar] = ()
    identities: Sequence[WorkloadIdentity] = ()
    plugins: Sequence[WasmPlugin] = ()

    @property
    def target_clusters(self) -> set[str]:
        """The clusters that any service names in its `targets`."""
        return {target.cluster for service in self.services for target in service.spec.targets or ()}

    @property
    def with_agents(self) -> list[Cluster]:
        """The clusters that are expected to have an agent: those without targets."""
        with_targets = self.target_clusters
        return [cluster for name, cluster in self.clusters.items() if name not in with_targets]

    @property
    def serving(self) -> dict[str, Cluster]:
        """All clusters as routing sees them. One with targets needs no resource and need not join."""
        clusters = dict(self.clusters)
        for name in self.target_clusters:
            if name not in clusters:
                spec = ClusterSpec.model_construct(
                    locality=LocalityPart.model_construct(region=""), trust_domain=""
                )
                clusters[name] = Cluster(metadata=Metadata(name=name), spec=spec)
            if clusters[name].spec.state == "joining":
                spec = clusters[name].spec.model_copy(update={"state": "active"})
                clusters[name] = clusters[name].model_copy(update={"spec": spec})
        return clusters

    @property
    def trust(self) -> WorkloadTrust | None:
        """The settings of the WorkloadIdentity that is in effect, if any."""
        return read_workload_trust(next(iter(self.identities), None), self.clusters.values())

    @property
    def proxied(self) -> list[GlobalService]:
        """The services that gateways serve. A service without ports exists only in DNS."""
        return [service for service in self.services if service.spec.ports]


def build_document_set(ordered: Sequence[Document]) -> DocumentSet:
    """Group resources by kind. `ordered` must be sorted oldest first."""
    return DocumentSet(
        clusters={doc.metadata.name: doc for doc in ordered if isinstance(doc, Cluster)},
        witnesses={doc.metadata.name: doc for doc in ordered if isinstance(doc, Witness)},
        services=[doc for doc in ordered if isinstance(doc, GlobalService)],
        zones=[doc for doc in ordered if isinstance(doc, DnsZone)],
        client_maps=[doc for doc in ordered if isinstance(doc, ClientMap)],
        tables=[doc for doc in ordered if isinstance(doc, RegionTable)],
        publications=[doc for doc in ordered if isinstance(doc, DnsPublication)],
        rules=[doc for doc in ordered if isinstance(doc, DestinationRule)],
        virtual_services=inline_egress_gateway_routes(
            [doc for doc in ordered if isinstance(doc, VirtualService)],
            [doc for doc in ordered if isinstance(doc, Gateway)],
        ),
        gateway_routes=[doc for doc in ordered if isinstance(doc, HTTPRoute | GRPCRoute)],
        gateway_connections=[doc for doc in ordered if isinstance(doc, TCPRoute | TLSRoute)],
        gateways=[doc for doc in ordered if isinstance(doc, Gateway)],
        grants=[doc for doc in ordered if isinstance(doc, ReferenceGrant)],
        entries=[doc for doc in ordered if isinstance(doc, ServiceEntry)],
        sidecars=[doc for doc in ordered if isinstance(doc, Sidecar)],
        peers=[doc for doc in ordered if isinstance(doc, PeerAuthentication)],
        policies=[doc for doc in ordered if isinstance(doc, AuthorizationPolicy)],
        tokens=[doc for doc in ordered if isinstance(doc, RequestAuthentication)],
        mixer=read_mixer(ordered),
        telemetries=[doc for doc in ordered if isinstance(doc, Telemetry)],
        providers=sorted(
            (doc for doc in ordered if isinstance(doc, TelemetryProviders)), key=lambda doc: doc.key
        ),
        identities=sorted(
            (doc for doc in ordered if isinstance(doc, WorkloadIdentity)), key=lambda doc: doc.key
        ),
        plugins=[doc for doc in ordered if isinstance(doc, WasmPlugin)],
        filters=[doc for doc in ordered if isinstance(doc, EnvoyFilter)],
        rollouts=[doc for doc in ordered if isinstance(doc, Rollout)],
        federations=[doc for doc in ordered if isinstance(doc, Federation)],
    )
