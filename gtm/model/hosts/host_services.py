# SPDX-License-Identifier: Apache-2.0
"""Regroups the agents' reports of Ingresses and routes into one service for each namespace and host. Pure.

Agents report by object, and the planner regroups. So `servicePerHost`, or a new GlobalService, takes effect
for all clusters at one revision, and no host is ever split between two services.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from hashlib import sha256

from msgspec import UNSET
from msgspec.structs import astuple, replace

from gtm.model.changes import changed_keys
from gtm.model.document import Document
from gtm.model.hosts._empty_backends import backends_of, ignore_empty_backends, prefer_pods, region_of
from gtm.model.hosts.zones import ZoneIndex
from gtm.model.ids import ClusterName, DocumentKey, ServiceKey
from gtm.model.persistent_map import Map
from gtm.model.report import BackendHealth, Exposure, Served, ServiceReport, least_healthy
from gtm.model.world import World

_MAX_LABEL, _HASH_LENGTH = 63, 12
_ReportsByCluster = Map[ClusterName, ServiceReport]


@dataclass(frozen=True, slots=True, kw_only=True)
class HostServices:
    """The reports that the planner uses, with the inputs that they were built from."""

    reports: Map[ServiceKey, _ReportsByCluster] = field(default_factory=Map)
    stored_reports: Map[ServiceKey, _ReportsByCluster] = field(default_factory=Map)
    stored_documents: Map[DocumentKey, Document] = field(default_factory=Map)
    zones: ZoneIndex = field(default_factory=lambda: ZoneIndex(World()))
    parts: Map[ServiceKey, Map[ServiceKey, _ReportsByCluster]] = field(default_factory=Map)
    """For each service, the parts that the reported services with hosts contribute to it."""
    targets: Map[ServiceKey, tuple[ServiceKey, ...]] = field(default_factory=Map)
    """For each reported service with hosts, the services that it contributes to."""


def host_service_name(host: str) -> str:
    """Return the name of a host's service: `my-shop.example.com` becomes `my--shop-example-com`.

    No two hosts get the same name.
    """
    name = host.replace("-", "--").replace(".", "-").replace("*", "wildcard--")
    if len(name) <= _MAX_LABEL and "_" not in name:
        return name
    digest = sha256(host.encode()).hexdigest()[:_HASH_LENGTH]
    return f"{name.replace('_', '')[: _MAX_LABEL - _HASH_LENGTH - 1].strip('-')}-{digest}"


def group_by_host(world: World, previous: HostServices) -> HostServices:
    """Regroup the reports of `world`. The reports of unchanged services are reused from `previous`."""
    has_same_documents = previous.stored_documents is world.documents
    if has_same_documents and previous.stored_reports is world.services:
        return previous
    zones = previous.zones if has_same_documents else ZoneIndex(world)
    changed = changed_keys(world.services, previous.stored_reports)
    if not has_same_documents:
        changed.update(previous.targets)
    parts, targets, affected = previous.parts, previous.targets, set(changed)
    for source in changed:
        for target in targets.get(source, ()):
            remaining = parts[target].delete(source)
            parts = parts.set(target, remaining) if remaining else parts.delete(target)
            affected.add(target)
        new_parts = _split_service(world, zones, source)
        for target, part in new_parts.items():
            parts = parts.set(target, parts.get(target, Map()).set(source, part))
        affected.update(new_parts)
        if new_parts or source in targets:
            targets = targets.set(source, tuple(new_parts)) if new_parts else targets.delete(source)
    reports = previous.reports if parts else world.services
    for key in affected if parts else ():
        if not (combined := _combine(world, key, parts.get(key, Map()))):
            reports = reports.delete(key) if key in reports else reports
        elif key not in parts or combined != reports.get(key):  # A new object would be planned again.
            reports = reports.set(key, combined)
    return HostServices(
        reports=reports,
        stored_reports=world.services,
        stored_documents=world.documents,
        zones=zones,
        parts=parts,
        targets=targets,
    )


def _split_service(world: World, zones: ZoneIndex, key: ServiceKey) -> dict[ServiceKey, _ReportsByCluster]:
    """Return the parts of a reported service, by the service that they belong to. Empty without hosts."""
    reports = world.services.get(key, Map())
    if not any(report.hosts for report in reports.values()):
        return {}
    parts = {key: reports}
    if DocumentKey("GlobalService", *key) in world.documents:
        return parts
    moved_parts = []
    for cluster, report in reports.items():
        if moved := {host for host in report.hosts if has_own_service(zones, key.namespace, host)}:
            # The object's report stays, so that the preview of a GlobalService for it finds its clusters.
            parts[key] = parts[key].set(cluster, _with_hosts(report, set(report.hosts) - moved))
            moved_parts += [(cluster, host, _host_report(report, host)) for host in moved]
    for cluster, host, report in moved_parts:
        target = ServiceKey(key.namespace, host_service_name(host))
        by_cluster = parts.get(target, Map())
        same_name = [by_cluster[cluster]] if cluster in by_cluster else []
        parts[target] = by_cluster.set(cluster, _merge([*same_name, report]))
    return parts


def has_own_service(zones: ZoneIndex, namespace: str, host: str) -> bool:
    return any(
        rules.resource.spec.service_per_host and rules.allows(namespace) for rules in zones.containing(host)
    )


def _host_report(report: ServiceReport, host: str) -> ServiceReport:
    narrowed = _with_hosts(replace(report, export=UNSET), {host})
    return ServiceReport(
        localities=narrowed.service_wide_counts,
        ports=report.ports,
        served=Served(public=narrowed.served.public),
        failing=report.failing if narrowed.healthy < narrowed.total else (),
        exposure=narrowed.exposure,
        doubt=report.doubt,
    )


def _with_hosts(report: ServiceReport, hosts: set[str]) -> ServiceReport:
    """Narrow a report to some of its hosts. A stored report may have one health for all of them."""
    assert isinstance(report.exposure, Exposure)
    groups = tuple(
        replace(group, hosts=kept)
        for group in report.exposure.host_groups
        if (kept := tuple(sorted(hosts.intersection(group.hosts))))
    )
    names = {name for group in groups for name in group.backends}
    exposure = replace(
        report.exposure,
        hosts=tuple(sorted(hosts)),
        ready_http_hosts=tuple(entry for entry in report.exposure.ready_http_hosts if entry.host in hosts),
        path_only_hosts=tuple(entry for entry in report.exposure.path_only_hosts if entry.host in hosts),
        successors=tuple(entry for entry in report.exposure.successors if entry.host in hosts),
        unresolved_parents=tuple(
            entry for entry in report.exposure.unresolved_parents if entry.host in hosts
        ),
        host_groups=groups,
        backends=tuple(backend for backend in report.exposure.backends if backend.name in names),
    )
    if not groups or report.export:
        return replace(report, exposure=exposure)
    return replace(
        report,
        exposure=exposure,
        localities=least_healthy(exposure.backends, region_of(report)),
        served=Served(public=tuple(sorted({name for group in groups for name in group.gateways}))),
    )


def _combine(world: World, key: ServiceKey, parts: Map[ServiceKey, _ReportsByCluster]) -> _ReportsByCluster:
    """Return the reports of one service. An object that has the service's name comes first."""
    own = parts.get(key, world.services.get(key, Map()))
    if not parts:
        return own
    by_cluster = {cluster: [report] for cluster, report in own.items()}
    for source in sorted(set(parts) - {key}):
        for cluster, report in parts[source].items():
            by_cluster.setdefault(cluster, []).append(report)
    merged = {cluster: _merge(reports) for cluster, reports in by_cluster.items()}
    if any(report.hosts for report in merged.values()):
        merged = {cluster: report for cluster, report in merged.items() if not _is_emptied(report)}
    reports = ignore_empty_backends(Map(merged))
    return prefer_pods(reports) if set(parts) == {key} else reports


def _is_emptied(report: ServiceReport) -> bool:
    """Return whether all hosts of an object have moved to other services."""
    return isinstance(report.exposure, Exposure) and not (report.hosts or report.export)


def _merge(all_reports: Sequence[ServiceReport]) -> ServiceReport:
    """Combine the reports of one cluster's objects. The least healthy one decides."""
    first, *others = reports = [report for report in all_reports if not _is_emptied(report)] or all_reports[
        :1
    ]
    if not others:
        return first
    exposures = [report.exposure for report in reports if isinstance(report.exposure, Exposure)]
    # Two objects can probe the same backend differently.
    backends: dict[str, BackendHealth] = {}
    for backend in (backend for report in reports for backend in backends_of(report)):
        known = backends.setdefault(backend.name, backend)
        worse = backend if least_healthy([known, backend], "") is backend.localities else known
        backends[backend.name] = replace(worse, is_optional=known.is_optional and backend.is_optional)
    counts = [BackendHealth(name="", localities=report.service_wide_counts) for report in reports]
    http_hosts = {entry for exposure in exposures for entry in exposure.ready_http_hosts}
    path_only_hosts = {entry for exposure in exposures for entry in exposure.path_only_hosts}
    gateways = {name for report in reports for name in report.served.public}
    # An open port 80 must not keep an address in DNS while its port 443 is closed.
    gateways -= {name.removesuffix(":443") + ":80" for name in gateways if name.endswith(":443")}
    return replace(
        first,
        localities=first.localities if first.export else least_healthy(counts, region_of(first)),
        served=replace(first.served, public=tuple(sorted(gateways))),
        exposure=Exposure(
            since=min(exposure.since for exposure in exposures),
            hosts=tuple(sorted({host for exposure in exposures for host in exposure.hosts})),
            ready_http_hosts=tuple(sorted(http_hosts, key=astuple)),
            path_only_hosts=tuple(sorted(path_only_hosts, key=astuple)),
            successors=tuple(sorted({entry for exposure in exposures for entry in exposure.successors})),
            unresolved_parents=tuple(
                sorted({entry for each in exposures for entry in each.unresolved_parents})
            ),
            host_groups=tuple(group for exposure in exposures for group in exposure.host_groups),
            backends=tuple(backends[name] for name in sorted(backends)),
        ),
    )
