# SPDX-License-Identifier: Apache-2.0
"""Narrows the catalog to the services that one cluster needs. Pure.

A cluster gets egress routes for the services that its callers can see, public routes for those whose clients
may arrive there, and ingress routes for its exports. It also gets the Envoy clusters, but not the routes, of
every service that those routes or an EnvoyFilter send traffic to.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from gtm.model.document import DestinationRule, GlobalService, ServiceEntry, Sidecar, VirtualService
from gtm.model.document.istio.traffic_policy import TrafficPolicyPart
from gtm.model.ids import ClusterName, DocumentKey, ServiceKey
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.policy.index.visibility import (
    ClusterScope,
    Declaration,
    cluster_scope,
    entry_declarations,
    matches_host,
    read_egress_hosts,
    service_declaration,
)
from gtm.xds.ir.service import Service
from gtm.xds.resources.listener.tcp_proxy import TcpListenerParts
from gtm.xds.resources.route.virtual_hosts import VirtualHosts
from gtm.xds.translator.service_imports import Imports
from gtm.xds.translator.shared_resources import Catalog, Reports, ServiceParts, read_catalog
from gtm.xds.translator.subset_splits import SubsetSplits, read_subset_splits

Rule = VirtualService | DestinationRule
_EGRESS_CLUSTER = re.compile(rb"[a-z0-9-]{1,64}/[a-z0-9_.-]{1,253}(?=[@|])")
"""The service in the name of an Envoy cluster."""


@dataclass(frozen=True, eq=False)
class Scopes:
    """The scoping resources behind one catalog. Everything is computed on first use."""

    world: World
    catalog: Catalog
    without_rules: dict[frozenset[DocumentKey], Catalog] = field(default_factory=dict)
    """The catalogs that lack some rules, shared by the clusters that cannot see those rules."""

    @cached_property
    def restricted(self) -> dict[ClusterName, ClusterScope]:
        """The scopes of the clusters that may not see everything."""
        egress = read_egress_hosts(self.world.documents_of(Sidecar).values())
        scopes = (cluster_scope(each, egress) for each in self.world.clusters().values())
        is_private = any("~" in (each.spec.export_to or ()) for each in self.with_export_to)
        return {each.name: each for each in scopes if each.is_restricted or is_private}

    @cached_property
    def with_export_to(self) -> list[GlobalService | ServiceEntry | Rule]:
        kinds = (GlobalService, ServiceEntry, VirtualService, DestinationRule)
        found = self.world.documents_of(*kinds).values()
        return [each for each in found if isinstance(each, kinds) and each.spec.export_to]

    @cached_property
    def documents(self) -> dict[ServiceKey, GlobalService]:
        found = self.world.documents_of(GlobalService).values()
        return {each.service: each for each in found if isinstance(each, GlobalService)}

    @cached_property
    def declarations(self) -> dict[ServiceKey, list[Declaration]]:
        entries = self.world.documents_of(ServiceEntry).values()
        external = entry_declarations(each for each in entries if isinstance(each, ServiceEntry))
        return {
            key: [service_declaration(self.documents[key])] if key in self.documents else external[key.name]
            for key in self.catalog.services
        }

    @cached_property
    def used_by_patches(self) -> frozenset[ServiceKey]:
        """The services that EnvoyFilters call, such as an external authorizer."""
        values = (patch.value for patch in self.catalog.shared.patches.ordered if patch.value is not None)
        text = b" ".join(each.SerializeToString() for each in values)
        found = {name.decode() for name in _EGRESS_CLUSTER.findall(text)}
        # The length byte before a serialised string may look like its first character.
        return frozenset(
            key for key, parts in self.catalog.services.items() if any(n.endswith(parts.name) for n in found)
        )


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class ScopedCatalog:
    """One cluster's `catalog`, with the rollouts' subset splits already applied.

    `visible` has the services that its callers can see. `for_callers` is the whole catalog without the rules
    that they cannot see, and is valid for `reports`.
    """

    catalog: Catalog
    scope: ClusterScope
    visible: frozenset[ServiceKey]
    for_callers: Catalog
    reports: Reports
    scopes: Scopes
    splits: SubsetSplits | None

    def imports(self, whole: Imports, before: Imports | None) -> Imports:
        """Return the ServiceImports of the cluster. An exporter needs its own, which report conflicts."""
        resources = {
            basis.name: whole.resources[basis.name]
            for key, basis in whole.bases.items()
            if basis.name in whole.resources
            and (
                key in self.visible
                or self.scope.name in basis.reports
                or (basis.service is None and self.scope.imports_namespace(key.namespace))
            )
        }
        return (
            before if before is not None and before.resources == resources else Imports(resources=resources)
        )


def scope_catalog(
    scopes: Scopes,
    cluster: ClusterName,
    plan: RoutingPlan,
    splits: SubsetSplits | None,
    before: ScopedCatalog | None,
) -> ScopedCatalog | None:
    """Return a cluster's part of the catalog, or None if nothing restricts the cluster."""
    scope, whole = scopes.restricted.get(cluster), scopes.catalog
    if scope is None:
        return None
    if before is not None and before.scopes is scopes and before.splits is splits:
        return before
    exported = {key for key, parts in whole.services.items() if cluster in parts.exporters}
    visible = frozenset(
        key
        for key, declared in scopes.declarations.items()
        if not all(scope.why_hidden(each, is_exporter=key in exported) for each in declared)
    )
    seen, public = _catalog_for_callers(scopes, scope, visible, before), _public_services(scopes, scope)
    findings = whole.findings
    if conflict := _conflict(whole, seen):
        why = f"it would change the protocol or session persistence of {conflict}"
        seen, findings = whole, (*findings, f"{cluster}: exportTo of rules is ignored, because {why}")
    for_clients = public.union(*(_destinations(whole.services[key].service) for key in public))
    needed = for_clients.union(
        exported, visible, scopes.used_by_patches, *(_destinations(seen.services[k].service) for k in visible)
    )
    split = splits.hosts_in(cluster) if splits else {}
    seen_split = split if seen is whole else read_subset_splits(seen, plan, None).hosts_in(cluster)
    services = {}
    for key, parts in whole.services.items():
        if key in needed:
            inner = seen.services[key]
            hosts = _routes(
                split.get(key, parts.hosts),
                seen_split.get(key, inner.hosts) if key in visible else None,
                is_public=key in public,
            )
            entrances = tuple(
                _entrance(own, theirs if key in visible else None, is_public=key in public)
                for own, theirs in zip(parts.entrances, inner.entrances, strict=True)
            )
            # Public clients share the egress clusters with local callers, and keep every DestinationRule.
            shared = parts if key in for_clients else _with_egress_clusters(parts, inner)
            services[key] = replace(shared, hosts=hosts, entrances=entrances)
    return ScopedCatalog(
        catalog=replace(_with_services(whole, services), findings=findings),
        scope=scope,
        visible=visible,
        for_callers=seen,
        reports=scopes.world.services,
        scopes=scopes,
        splits=splits,
    )


def _with_services(whole: Catalog, services: Mapping[ServiceKey, ServiceParts]) -> Catalog:
    """Return a catalog with these services, and only their telemetry and WasmPlugins."""
    telemetries = tuple(dict.fromkeys(parts.service.telemetry for parts in services.values()))
    plugins = whole.plugins
    by_service = {key: own for key, own in plugins.by_service.items() if key in services}
    if len(by_service) < len(plugins.by_service):
        used = plugins.public.union(*by_service.values())
        ordered = tuple(each for each in plugins.ordered if each[1] in used)
        plugins = replace(plugins, ordered=ordered, by_service=by_service)
    telemetry = replace(whole.telemetry, services=telemetries)
    return replace(whole, services=services, telemetry=telemetry, plugins=plugins)


def _public_services(scopes: Scopes, scope: ClusterScope) -> set[ServiceKey]:
    """Return the services that stay on the public listener. Sidecars and `exportTo` do not affect clients."""
    services = scopes.catalog.services
    # gtm does not answer DNS for hosts that no service owns, so their clients may arrive anywhere.
    found = {key for key, parts in services.items() if parts.hosts.guests}
    with_hosts = {key: hosts for key, parts in services.items() if (hosts := parts.service.hosts.public)}
    for key in with_hosts:
        spec = scopes.documents[key].spec
        named = (*spec.routing.order, *spec.routing.weights, *(each.cluster for each in spec.targets or ()))
        if scope.imports_namespace(key.namespace) or scope.name in {*services[key].exporters, *named}:
            found.add(key)
    # Otherwise a wildcard would route a missing host's clients to the wrong service.
    served = (
        host for key in found for host in (*with_hosts.get(key, ()), *services[key].service.hosts.attached)
    )
    wildcards = [host for host in served if "*" in host]
    return found | {key for key, own in with_hosts.items() if matches_host(wildcards, own)}


def _destinations(service: Service) -> Iterator[ServiceKey]:
    """Yield the services that a service's rules route or mirror to."""
    for rule in service.http_rules:
        yield from (each.service for each in rule.destinations if each.service)
        yield from (each.service for each in rule.mirrors)
    for port in service.ports:
        for tcp_rule in port.tcp_routes:
            yield from (destination.service for destination in tcp_rule.destinations if destination.service)


def _routes(own: VirtualHosts, for_callers: VirtualHosts | None, *, is_public: bool) -> VirtualHosts:
    egress = for_callers.egress if for_callers else b""
    return replace(own, egress=egress, public=own.public if is_public else b"")


def _entrance(
    own: TcpListenerParts, for_callers: TcpListenerParts | None, *, is_public: bool
) -> TcpListenerParts:
    inner = for_callers or TcpListenerParts()
    if is_public:
        return replace(own, egress=inner.egress)
    return replace(own, egress=inner.egress, public=b"", listener=inner.listener)


def _with_egress_clusters(parts: ServiceParts, source: ServiceParts) -> ServiceParts:
    if source is parts:
        return parts
    egress = {each.egress.name: each.egress for each in source.narrower}
    narrower = tuple(
        replace(each, egress=egress.get(each.egress.name, each.egress)) for each in parts.narrower
    )
    return replace(parts, egress=source.egress, narrower=narrower)


def _catalog_for_callers(
    scopes: Scopes, scope: ClusterScope, visible: Collection[ServiceKey], before: ScopedCatalog | None
) -> Catalog:
    """Return the catalog without the rules that `exportTo` hides from the cluster's callers."""
    rules = (each for each in scopes.with_export_to if isinstance(each, Rule) and scope.hides_rule(each))
    # Hiding the rules of a service that the cluster does not get would only cost time.
    unused = {
        name
        for key, declared in scopes.declarations.items()
        if key not in visible
        for name in (str(key), *declared[0].hosts)
    }
    used = {target for key in visible for target in _destinations(scopes.catalog.services[key].service)}
    unused -= {name for key in used for name in (str(key), *scopes.declarations[key][0].hosts)}
    hidden = {rule.key: rule for rule in rules if not unused.issuperset(_hosts(rule))}
    if not hidden:
        return scopes.catalog
    if (keys := frozenset(hidden)) not in scopes.without_rules:
        world = _without_rules(scopes.world, hidden)
        old, reports = (before.for_callers, before.reports) if before else (scopes.catalog, world.services)
        scopes.without_rules[keys] = read_catalog(world, old, reports, scopes.catalog.clients.territory)
    return scopes.without_rules[keys]


def _conflict(whole: Catalog, seen: Catalog) -> ServiceKey | None:
    """Return a service that would need other listeners or pinned clusters without the hidden rules."""
    for key, parts in whole.services.items() if seen is not whole else ():
        other = seen.services[key]
        if len(other.entrances) != len(parts.entrances) or len(other.pinned) > len(parts.pinned):
            return key
    return None


def _hosts(rule: Rule) -> list[str]:
    """Return a rule's hosts, with short names as `namespace/name`."""
    hosts = rule.spec.hosts if isinstance(rule, VirtualService) else (rule.spec.host,)
    return [host if "." in host else f"{rule.metadata.namespace}/{host}" for host in hosts]


def _without_rules(world: World, hidden: Mapping[DocumentKey, Rule]) -> World:
    """Remove the rules. A DestinationRule keeps its subsets, because other resources refer to them."""
    documents = world.documents
    for key, rule in hidden.items():
        if isinstance(rule, VirtualService):
            documents = documents.delete(key)
            continue
        subsets = tuple(each.model_copy(update={"traffic_policy": None}) for each in rule.spec.subsets or ())
        spec = rule.spec.model_copy(
            update={"traffic_policy": TrafficPolicyPart(), "subsets": subsets or None}
        )
        documents = documents.set(key, rule.model_copy(update={"spec": spec}))
    return world.evolve(documents=documents)
