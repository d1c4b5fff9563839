# SPDX-License-Identifier: Apache-2.0
"""Builds the import resources from which agents write ServiceImports (KEP-1645). Pure.

Each exported service has one resource, which is the same for all clusters and is never sent to gateways. This
module decides which gateway port callers use. gtm.policy.multicluster.service_export merges the exports.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from immutables import Map

from gtm.model.changes import changed_keys
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.multicluster_service import DirectEndpoints, Export, Import, ImportedPort, PublicGatewayPort
from gtm.model.report import ClusterProfile, EndpointShard, ServiceReport
from gtm.model.world import World
from gtm.policy.multicluster.service_export import merge_exports
from gtm.xds.assignment.receiver import make_import
from gtm.xds.ir.service import Service
from gtm.xds.resource import Resource
from gtm.xds.resources.cluster.endpoints import is_valid_endpoint

Shards = Map[tuple[ClusterName, str], EndpointShard]
_NO_SHARDS: Shards = Map()


@dataclass(frozen=True, slots=True, eq=False)
class _ImportInputs:
    name: str
    reports: Map[ClusterName, ServiceReport]
    shards: Shards
    service: Service | None
    forbidden: frozenset[ClusterName]


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Imports:
    """All import resources by name. `resources` stays the same object until an import changes.

    Only exports from `declared` clusters count. `lost` is a subset of `declared`.
    """

    resources: Mapping[str, Resource] = field(default_factory=dict)
    profiles: Map[ClusterName, ClusterProfile] = field(default_factory=Map)
    declared: frozenset[ClusterName] = frozenset()
    lost: frozenset[ClusterName] = frozenset()
    bases: Mapping[ServiceKey, _ImportInputs] = field(default_factory=dict)
    services: Mapping[ServiceKey, Service] = field(default_factory=dict)
    reports: Mapping[ServiceKey, object] = field(default_factory=dict)
    endpoints: Mapping[ServiceKey, object] = field(default_factory=dict)


def next_imports(
    world: World,
    services: Mapping[ServiceKey, Service],
    declared: frozenset[ClusterName],
    lost: frozenset[ClusterName],
    before: Imports,
    forbids: Callable[[ServiceKey, ClusterName], bool] = lambda *_: False,
) -> Imports:
    """Merge the clusters' exports into imports, reusing those in `before` whose inputs are unchanged.

    The export of a lost or forbidden cluster stays in effect, but its directly reached endpoints are removed.
    """
    profiles = world.profiles
    same = (declared, lost) == (before.declared, before.lost) and profiles is before.profiles
    bases: dict[ServiceKey, _ImportInputs] = {}
    resources: dict[str, Resource] = {}
    keys: Iterable[ServiceKey] = world.services
    if same and services is before.services and world.endpoints is before.endpoints:
        changed = changed_keys(world.services, before.reports)
        if all(key in world.services for key in changed):
            keys, bases, resources = changed, dict(before.bases), dict(before.resources)
    for key in keys:
        reports = world.services[key]
        shards, policy = world.endpoints.get(key, _NO_SHARDS), services.get(key)
        forbidden = frozenset(cluster for cluster in reports if forbids(key, cluster))
        basis = before.bases.get(key)
        known = before.resources.get(basis.name) if basis else None
        if (
            not same
            or basis is None
            or not (basis.reports is reports and basis.shards is shards and basis.service is policy)
            or basis.forbidden != forbidden
        ):
            basis = _ImportInputs(str(key), reports, shards, policy, forbidden)
            made = _import(key, basis, declared, lost, profiles)
            known = made if made is None or known != made else known
        bases[key] = basis
        if known is not None:
            resources[known.name] = known
        else:
            resources.pop(basis.name, None)
    unchanged = resources == before.resources
    return Imports(
        resources=before.resources if unchanged else resources,
        profiles=profiles,
        declared=declared,
        lost=lost,
        bases=bases,
        services=services,
        reports=world.services,
        endpoints=world.endpoints,
    )


def _import(
    key: ServiceKey,
    basis: _ImportInputs,
    declared: frozenset[ClusterName],
    lost: frozenset[ClusterName],
    profiles: Mapping[ClusterName, ClusterProfile],
) -> Resource | None:
    exports = {
        name: one.export
        for name, one in basis.reports.items()
        if isinstance(one.export, Export) and name in declared
    }
    if not exports:
        return None
    merged = merge_exports(exports)
    places = dict(_gateway_ports(basis.service)) if basis.service else {}
    ports = tuple(
        ImportedPort(
            port=port.port,
            name=port.name,
            transport=port.transport,
            app_protocol=port.app_protocol,
            at=places.get(port.port) if port.transport == "TCP" else None,
        )
        for port in merged.ports
    )
    first = merged.oldest
    public = basis.service is not None and basis.service.hosts.public
    told = Import(
        clusters=merged.clusters,
        ports=ports,
        headless=first.headless,
        affinity_s=first.affinity_s,
        labels=first.labels,
        annotations=first.annotations,
        ip_families=merged.ip_families if first.headless else (),
        internal_traffic_policy=first.internal_traffic_policy,
        traffic_distribution=first.traffic_distribution,
        conflicts=merged.conflicts,
        direct=dict(_direct(basis, exports, lost | basis.forbidden)) if first.headless else {},
        public=dict(_public(exports.keys() - lost, profiles)) if public else {},
    )
    return make_import(key, told)


def _gateway_ports(service: Service) -> Iterator[tuple[int, int]]:
    """Yield (service port, gateway port) for local callers. 0 means the egress listener, routed by name."""
    for port in service.ports:
        if port.protocol == "http" or (port.protocol == "tls" and "egress" not in port.listeners_without_sni):
            yield port.number, 0
        elif port.gateway_port:
            yield port.number, port.gateway_port


def _direct(
    basis: _ImportInputs, exports: Mapping[ClusterName, Export], lost: frozenset[ClusterName]
) -> Iterator[tuple[str, DirectEndpoints]]:
    for cluster in sorted(exports.keys() - lost):
        found = {
            (endpoint.hostname, endpoint.address)
            for (name, _), shard in basis.shards.items()
            if name == cluster
            for endpoint in shard.endpoints
        }
        numbers = {port.name: port.target or port.port for port in exports[cluster].ports}
        yield cluster, DirectEndpoints(ports=numbers, endpoints=tuple(sorted(found)))


def _public(
    clusters: Iterable[ClusterName], profiles: Mapping[ClusterName, ClusterProfile]
) -> Iterator[tuple[str, tuple[PublicGatewayPort, ...]]]:
    """Yield each cluster's public gateway addresses. Invalid ones are skipped to protect other clusters."""
    for cluster in sorted(clusters):
        found: dict[int, set[str]] = {}
        for gateway in profiles[cluster].gateways if cluster in profiles else ():
            port = gateway.ports.public
            addresses = [one for one in gateway.addresses if is_valid_endpoint(one, port) and "%" not in one]
            if addresses and not gateway.is_foreign:
                found.setdefault(port, set()).update(addresses)
        if found:
            doors = (
                PublicGatewayPort(port=port, addresses=tuple(sorted(each)))
                for port, each in sorted(found.items())
            )
            yield cluster, tuple(doors)
