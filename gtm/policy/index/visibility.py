# SPDX-License-Identifier: Apache-2.0
"""Decides which services and rules the callers in a cluster can see. Pure.

All callers in a cluster share its gateways, so the cluster sees whatever at least one of its namespaces sees.
Unless the Cluster lists its `callerNamespaces`, a caller may be in any namespace.

A cluster also receives some configuration that its callers cannot see. Other clusters and DNS send traffic
to the services that it exports, and clients may arrive for a service whose routing names it. A route never
loses its destination. gtm does not control the DNS records of a public host that no service owns, and a
wildcard must not capture another service's clients.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gtm.model.document import (
    Cluster,
    DestinationRule,
    Document,
    GlobalService,
    ServiceEntry,
    Sidecar,
    VirtualService,
)
from gtm.model.document.export_to import exported_namespaces
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.traffic_policy import EndpointPolicyPart
from gtm.policy.finding import Severity
from gtm.policy.index.hosts import host_covers, kubernetes_names

EgressHosts = Mapping[str, Collection[str]]
"""The host patterns of Sidecars, by the namespace part (`.`, `*` or a name)."""
_ALL_HOSTS: EgressHosts = {"*": ("*",)}
_ANY_OTHER = ""
"""Represents every namespace that no resource names."""


class HostDeclaration(NamedTuple):
    """A GlobalService, or one host of a ServiceEntry. `export_namespaces` is None for all namespaces."""

    namespace: str
    hosts: tuple[str, ...]
    export_namespaces: frozenset[str] | None


def service_declaration(service: GlobalService) -> HostDeclaration:
    key = service.service
    hosts = (*kubernetes_names(key), *service.inner_hosts, *service.spec.hosts)
    return HostDeclaration(key.namespace, hosts, exported_namespaces(service.spec.export_to, key.namespace))


def entry_declarations(entries: Iterable[ServiceEntry]) -> dict[str, list[HostDeclaration]]:
    """Return the declarations of each external host. Several namespaces may declare the same host."""
    declarations: dict[str, list[HostDeclaration]] = {}
    for entry in entries:
        namespace = entry.metadata.namespace or ""
        exported_to = exported_namespaces(entry.spec.export_to, namespace)
        for host in entry.spec.hosts:
            declarations.setdefault(host, []).append(HostDeclaration(namespace, (host,), exported_to))
    return declarations


def read_egress_hosts(documents: Iterable[Document]) -> dict[str, EgressHosts]:
    """Return the hosts that any workload of a namespace may call, for each namespace that has a Sidecar."""
    by_namespace: dict[str, list[Sidecar]] = {_ANY_OTHER: []}
    for document in documents:
        if isinstance(document, Sidecar):
            by_namespace.setdefault(document.metadata.namespace or "", []).append(document)
    defaults = [sidecar for sidecar in by_namespace.get(ROOT_NAMESPACE, ()) if not sidecar.spec.labels]
    by_caller = {}
    for namespace, sidecars in by_namespace.items():
        # Workloads that no selector matches use the namespace's default, or else the fleet's.
        has_default = any(not sidecar.spec.labels for sidecar in sidecars)
        if has_default or defaults:
            by_caller[namespace] = _merged_egress_hosts(sidecars if has_default else [*sidecars, *defaults])
        else:
            by_caller[namespace] = _ALL_HOSTS
    return by_caller


def _merged_egress_hosts(sidecars: Sequence[Sidecar]) -> EgressHosts:
    if not all(sidecar.spec.egress for sidecar in sidecars):
        return _ALL_HOSTS
    patterns: dict[str, set[str]] = {}
    listeners = [listener for sidecar in sidecars for listener in sidecar.spec.egress]
    for listener in listeners:
        for host in listener.hosts:
            namespace, _, pattern = host.partition("/")
            patterns.setdefault(namespace, set()).add(pattern)
    return patterns


def matches_host(patterns: Iterable[str], hosts: Collection[str]) -> bool:
    """Return whether any pattern overlaps any host. Both may be wildcards."""
    return any(
        host_covers(pattern, host) or host_covers(host, pattern) for pattern in patterns for host in hosts
    )


@dataclass(frozen=True, slots=True)
class ClusterScope:
    """What the callers in one cluster can see.

    `imported_namespaces` and `caller_namespaces` are None for all namespaces.
    """

    cluster_name: str
    imported_namespaces: frozenset[str] | None
    caller_namespaces: frozenset[str] | None
    egress_by_namespace: Mapping[str, EgressHosts]

    @property
    def is_restricted(self) -> bool:
        """Whether the Cluster or a fleet-wide Sidecar can hide a service that is exported to a namespace."""
        return (self.imported_namespaces, self.caller_namespaces, self.egress_by_namespace[_ANY_OTHER]) != (
            None,
            None,
            _ALL_HOSTS,
        )

    def imports_namespace(self, namespace: str) -> bool:
        return self.imported_namespaces is None or namespace in self.imported_namespaces

    def why_hidden(self, declaration: HostDeclaration, *, cluster_exports_service: bool = False) -> str:
        """Return why no caller in the cluster can call a service, or '' if one can."""
        if not cluster_exports_service and not self.imports_namespace(declaration.namespace):
            return f"imports.namespaces of Cluster {self.cluster_name} does not list {declaration.namespace}"
        if not self._is_exported_here(declaration.export_namespaces):
            return f"its exportTo lists no namespace that has callers in {self.cluster_name}"
        if not any(
            self._is_in_egress_hosts(caller, declaration)
            for caller in self._caller_namespaces_of(declaration)
        ):
            return f"no Sidecar of its possible callers in {self.cluster_name} lists it in egress.hosts"
        return ""

    def hides_rule(self, rule: VirtualService | DestinationRule) -> bool:
        """Return whether a rule's `exportTo` excludes all of the cluster's callers."""
        exported_to = exported_namespaces(rule.spec.export_to, rule.metadata.namespace or "")
        return not self._is_exported_here(exported_to) and not why_always_applied(rule)

    def _is_exported_here(self, export_namespaces: frozenset[str] | None) -> bool:
        if export_namespaces is None:
            return True
        return bool(
            export_namespaces
            if self.caller_namespaces is None
            else export_namespaces & self.caller_namespaces
        )

    def _caller_namespaces_of(self, declaration: HostDeclaration) -> Iterator[str]:
        if self.caller_namespaces is not None:
            yield from (
                self.caller_namespaces
                if declaration.export_namespaces is None
                else self.caller_namespaces & declaration.export_namespaces
            )
        elif declaration.export_namespaces is not None:
            yield from declaration.export_namespaces
        else:
            yield declaration.namespace
            yield from self.egress_by_namespace

    def _is_in_egress_hosts(self, caller_namespace: str, declaration: HostDeclaration) -> bool:
        hosts = self.egress_by_namespace.get(caller_namespace, self.egress_by_namespace[_ANY_OTHER])
        namespaces = (
            "*",
            declaration.namespace,
            *(["."] if caller_namespace == declaration.namespace else []),
        )
        return any(
            matches_host(hosts[namespace], declaration.hosts)
            for namespace in namespaces
            if namespace in hosts
        )


def cluster_scope(cluster: Cluster, egress_by_namespace: Mapping[str, EgressHosts]) -> ClusterScope:
    """Return a cluster's scope. `egress_by_namespace` is the result of `read_egress_hosts`."""
    settings = cluster.spec.imports
    lists = (settings.namespaces, settings.caller_namespaces) if settings is not None else (None, None)
    imports, callers = (None if names is None else frozenset(names) for names in lists)
    return ClusterScope(cluster.metadata.name, imports, callers, egress_by_namespace)


def why_always_applied(rule: VirtualService | DestinationRule) -> str:
    """Return why a rule applies in every cluster despite its `exportTo`, or '' if it does not."""
    if isinstance(rule, VirtualService):
        return "" if rule.spec.hosts else "a delegate applies wherever its root VirtualService does"
    policies = [rule.spec.traffic_policy, *(subset.traffic_policy for subset in rule.spec.subsets or ())]
    levels: list[EndpointPolicyPart] = []
    for policy in filter(None, policies):
        levels += [policy, *(policy.port_level_settings or ())]
    has_tls = any(level.tls is not None and level.tls.mode != "DISABLE" for level in levels)
    return "gateways would send plaintext without the rule's tls settings" if has_tls else ""


def conflict_advice(older: VirtualService, newer: VirtualService) -> tuple[Severity, str]:
    """Return the severity and hint for two VirtualServices of one host, considering `exportTo`."""
    first, second = (
        exported_namespaces(document.spec.export_to, document.metadata.namespace or "")
        for document in (older, newer)
    )
    if first is None or (second is not None and second <= first):
        return Severity.ERROR, "merge them into one"
    return Severity.WARNING, "it still applies in clusters where exportTo hides the older one"
