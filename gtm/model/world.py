# SPDX-License-Identifier: Apache-2.0
"""The fleet state: every input of a routing decision, at one (epoch, revision) of the store.

The state is immutable. gtm.store.fold derives a new one from the previous one and the changes.
"""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from immutables import Map

from gtm.model.document import (
    ClientMap,
    Cluster,
    DestinationRule,
    DnsPublication,
    DnsZone,
    Document,
    Federation,
    GlobalService,
    RegionTable,
    Telemetry,
    TelemetryProviders,
    Witness,
    WorkloadIdentity,
)
from gtm.model.document.istio.destination_rule import apply_locality_rules
from gtm.model.document.target import ServiceTargetPart
from gtm.model.ids import DocumentKey, Position, ServiceKey
from gtm.model.ledger import ClusterLedger, ServiceLedger
from gtm.model.override import ClearedOverrides, Override
from gtm.model.report import ClusterProfile, EndpointShard, GatewayStatus, LoadReport, ServiceReport
from gtm.model.rollout import RolloutRecord
from gtm.model.signals import Signal, SignalReport
from gtm.model.vote import Heartbeat, TargetVotes, Vantage

Kind = TypeVar(
    "Kind",
    Cluster,
    Witness,
    GlobalService,
    DnsZone,
    ClientMap,
    DnsPublication,
    RegionTable,
    DestinationRule,
    Telemetry,
    TelemetryProviders,
    Federation,
    WorkloadIdentity,
)

_NEW = 1 << 62
"""Later than any revision."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredWitness:
    """A witness that may vote: an active cluster's agent, or a declared manager or DNS node."""

    name: str
    site: str
    region: str
    ready: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class World:
    """Resources, reports, votes, overrides, ledger and clock.

    `created` has each resource's creation revision; the older resource wins a conflict. `revisions` has the
    mod revision of every live key (relative to the prefix), for compare-and-swap. `rejected` has the keys
    whose current value is unreadable, with the reason; their last good record stays in effect. `held` has the
    bulk-deleted keys that await confirmation, with the revision of the deletion.
    """

    position: Position = Position(0, 0)
    epoch_cluster_id: int = 0
    clock: float = 0.0
    documents: Map[DocumentKey, Document] = field(default_factory=Map)
    created: Map[DocumentKey, int] = field(default_factory=Map)
    profiles: Map[str, ClusterProfile] = field(default_factory=Map)
    services: Map[ServiceKey, Map[str, ServiceReport]] = field(default_factory=Map)
    endpoints: Map[ServiceKey, Map[tuple[str, str], EndpointShard]] = field(default_factory=Map)
    loads: Map[str, Map[str, LoadReport]] = field(default_factory=Map)
    signal_reports: Map[str, Map[str, SignalReport]] = field(default_factory=Map)
    signals: Map[ServiceKey, Map[str, Signal]] = field(default_factory=Map)
    """The content of `signal_reports` by service, then cluster. Decisions use `current_signals`."""
    gateways: Map[str, Map[str, GatewayStatus]] = field(default_factory=Map)
    bundles: Map[str, str] = field(default_factory=Map)
    heartbeats: Map[str, Heartbeat] = field(default_factory=Map)
    vantages: Map[str, Map[str, Vantage]] = field(default_factory=Map)
    target_votes: Map[ServiceKey, Map[str, TargetVotes]] = field(default_factory=Map)
    overrides: Map[str, Override] = field(default_factory=Map)
    cleared: Map[str, ClearedOverrides] = field(default_factory=Map)
    cluster_ledgers: Map[str, ClusterLedger] = field(default_factory=Map)
    service_ledgers: Map[ServiceKey, ServiceLedger] = field(default_factory=Map)
    rollouts: Map[ServiceKey, RolloutRecord] = field(default_factory=Map)
    trust: Map[str, str] = field(default_factory=Map)
    revisions: Map[str, int] = field(default_factory=Map)
    rejected: Map[str, str] = field(default_factory=Map)
    held: Map[str, int] = field(default_factory=Map)
    _by_kind: dict[type[Document | RegisteredWitness | ServiceTargetPart], list[Any]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )
    """Lazy cache of sorted resources by kind, shared by states that have the same resources."""
    _apart: dict[type, dict[DocumentKey, Document]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )
    """Cache of unsorted resources for all kinds, filled in one pass."""

    def evolve(self, **changes: Any) -> "World":
        """Return a copy with some fields replaced."""
        other = replace(self, **changes)
        self.share_caches(other)
        return other

    def share_caches(self, other: "World") -> None:
        """Let `other` use this state's resource caches, if it has the same resources."""
        if other.documents is self.documents:
            object.__setattr__(other, "_by_kind", self._by_kind)
            object.__setattr__(other, "_apart", self._apart)

    def documents_of(self, *kinds: type) -> dict[DocumentKey, Document]:
        """Return all resources of the given kinds, unordered."""
        if not self._apart:
            apart = defaultdict[type, dict[DocumentKey, Document]](dict)
            for key, document in self.documents.items():
                apart[type(document)][key] = document
            # Update in one step, because another thread may be reading.
            self._apart.update(apart)
        found: dict[DocumentKey, Document] = {}
        for kind, own in self._apart.items():
            if issubclass(kind, kinds):
                found |= own
        return found

    def current_signals(self, service: ServiceKey) -> dict[str, Signal]:
        """Return a service's signals by cluster, sorted, without those of agents that have no heartbeat."""
        found = self.signals.get(service, Map())
        return {cluster: found[cluster] for cluster in sorted(found) if cluster in self.heartbeats}

    def clusters(self) -> dict[str, Cluster]:
        """Return all Clusters by name, sorted."""
        return {doc.metadata.name: doc for doc in self._of(Cluster)}

    def target_clusters(self) -> frozenset[str]:
        """Return the clusters that any service names in its `targets`."""
        if ServiceTargetPart not in self._by_kind:
            named = {target.cluster for doc in self._of(GlobalService) for target in doc.spec.targets or ()}
            self._by_kind[ServiceTargetPart] = [frozenset(named)]
        return frozenset(self._by_kind[ServiceTargetPart][0])

    def agentless_clusters(self) -> frozenset[str]:
        """Return the clusters that have targets, and either no Cluster resource or no agent's profile."""
        return frozenset(
            name
            for name in self.target_clusters()
            if name not in self.profiles or DocumentKey("Cluster", "", name) not in self.documents
        )

    def cluster_names(self) -> list[str]:
        """Return the names of all clusters, declared or only named in `targets`, sorted."""
        return sorted({*self.clusters(), *self.target_clusters()})

    def global_services(self) -> dict[ServiceKey, GlobalService]:
        """Return all GlobalServices by key, sorted, with DestinationRule locality settings applied."""
        found = {doc.service: doc for doc in self._of(GlobalService)}
        rules = self._of(DestinationRule)
        return apply_locality_rules(found, rules) if rules else found

    def destination_rules(self) -> list[DestinationRule]:
        """Return all DestinationRules, sorted."""
        return self._of(DestinationRule)

    def telemetries(self) -> list[Telemetry]:
        """Return all Telemetry resources, oldest first. Those not yet stored come last."""
        return sorted(self._of(Telemetry), key=lambda doc: self.created.get(doc.key, _NEW))

    def telemetry_providers(self) -> list[TelemetryProviders]:
        """Return all TelemetryProviders resources, sorted by name."""
        return self._of(TelemetryProviders)

    def federations(self) -> list[Federation]:
        """Return the effective Federations by name: the oldest per trust domain, unless a Cluster has it."""
        bound = {document.spec.trust_domain for document in self.clusters().values()}
        first: dict[str, Federation] = {}
        for document in sorted(
            self._of(Federation), key=lambda doc: (self.created.get(doc.key, _NEW), doc.key)
        ):
            if document.spec.trust_domain not in bound:
                first.setdefault(document.spec.trust_domain, document)
        return sorted(first.values(), key=lambda document: document.metadata.name)

    def dns_zones(self) -> list[DnsZone]:
        """Return all DnsZones, sorted by name."""
        return self._of(DnsZone)

    def dns_publications(self) -> list[DnsPublication]:
        """Return all DnsPublications, sorted by name."""
        return self._of(DnsPublication)

    def client_map(self) -> ClientMap | None:
        """Return the ClientMap, or the first by name if there are several."""
        return next(iter(self._of(ClientMap)), None)

    def region_table(self) -> RegionTable | None:
        """Return the RegionTable, or the first by name if there are several."""
        return next(iter(self._of(RegionTable)), None)

    def workload_identity(self) -> WorkloadIdentity | None:
        """Return the WorkloadIdentity, or the first by name if there are several."""
        return next(iter(self._of(WorkloadIdentity)), None)

    def planners(self) -> list[str]:
        """Return the names of the declared managers and DNS nodes, sorted."""
        return [doc.metadata.name for doc in self._of(Witness)]

    def witnesses(self) -> dict[str, RegisteredWitness]:
        """Return all registered witnesses by name, sorted. An agent's witness has its cluster's name."""
        if RegisteredWitness not in self._by_kind:
            self._by_kind[RegisteredWitness] = self._register()
        with_targets = self.target_clusters()
        return {
            each.name: each
            for each in self._by_kind[RegisteredWitness]
            if each.name not in with_targets
            or each.name in self.profiles
            or DocumentKey("Witness", "", each.name) in self.documents
        }

    def _register(self) -> list[RegisteredWitness]:
        found = {
            name: RegisteredWitness(name=name, site=doc.site, region=doc.spec.locality.region)
            for name, doc in self.clusters().items()
            if doc.spec.state == "active"
        }
        for doc in self._of(Witness):
            found[doc.metadata.name] = RegisteredWitness(
                name=doc.metadata.name, site=doc.spec.site, region=doc.spec.region, ready=doc.spec.ready
            )
        return [found[name] for name in sorted(found)]

    def _of(self, kind: type[Kind]) -> list[Kind]:
        found = self._by_kind.get(kind)
        if found is None:
            chosen = self.documents_of(kind)
            found = self._by_kind[kind] = [chosen[key] for key in sorted(chosen)]
        return found.copy()
