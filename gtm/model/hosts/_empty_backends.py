# SPDX-License-Identifier: Apache-2.0
"""Ignores the backends of Ingresses and routes that are optional, or empty in every cluster. Pure.

An empty one makes every cluster look down, which would hide the failure of another backend in one of them.
A silent or lost cluster counts with its last report. Otherwise its loss would make a broken survivor look
healthy. Nothing is ignored while a report lists no backends, as a stored one may.
"""

from collections import Counter

from msgspec.structs import replace

from gtm.model.ids import ClusterName
from gtm.model.persistent_map import Map
from gtm.model.report import BackendHealth, Exposure, ServiceReport, least_healthy


def ignore_empty_backends(reports: Map[ClusterName, ServiceReport]) -> Map[ClusterName, ServiceReport]:
    """Return a service's reports, counted without optional backends and those that have no pods anywhere."""
    backends_by_cluster = {cluster: backends_of(report) for cluster, report in reports.items()}
    if not all(backends_by_cluster.values()):
        return reports
    for cluster, backends in backends_by_cluster.items():
        report = reports[cluster]
        in_use = [
            backend
            for backend in backends
            if backend.localities or any(_has_pods(other, backend.name, report) for other in reports.values())
        ]
        counted = [backend for backend in in_use if not backend.is_optional] or in_use
        # The health of an exported Service is that of its own pods.
        if 0 < len(counted) < len(backends) and not report.export:
            subsets = [counts for counts in report.localities if counts.subset]
            localities = (*least_healthy(counted, region_of(report)), *subsets)
            reports = reports.set(cluster, replace(report, localities=localities))
    return reports


def prefer_pods(reports: Map[ClusterName, ServiceReport]) -> Map[ClusterName, ServiceReport]:
    """Leave out the clusters whose objects have no backend with pods, while another cluster has a ready pod.

    A redirect, an ALB action or an ExternalName always looks healthy, and may lead to the other cluster.
    """
    with_pods = {cluster: report for cluster, report in reports.items() if not _needs_no_pods(report)}
    is_ready = any(counts.healthy for report in with_pods.values() for counts in report.service_wide_counts)
    return Map(with_pods) if is_ready and len(with_pods) < len(reports) else reports


def _needs_no_pods(report: ServiceReport) -> bool:
    exposure = report.exposure
    return (
        isinstance(exposure, Exposure)
        and bool(exposure.host_groups)
        and not (exposure.backends or report.export)
    )


def backends_of(report: ServiceReport) -> tuple[BackendHealth, ...]:
    return report.exposure.backends if isinstance(report.exposure, Exposure) else ()


def region_of(report: ServiceReport) -> str:
    return report.localities[0].locality.region if report.localities else ""


def _has_pods(other: ServiceReport, name: str, own: ServiceReport) -> bool:
    """Return whether another cluster has pods for a backend that is empty here.

    A cluster that lacks the name may use another name for the same host and path. Weighted backends share a
    path, so that cluster must have more backends with pods there.
    """
    for backend in backends_of(other):
        if backend.name == name:
            return bool(backend.localities)
    served_only_there = _count_paths(other, _with_pods(other)) - _count_paths(own, _with_pods(own))
    return bool(served_only_there & _count_paths(own, {name}))


def _with_pods(report: ServiceReport) -> set[str]:
    return {backend.name for backend in backends_of(report) if backend.localities and not backend.is_optional}


def _count_paths(report: ServiceReport, names: set[str]) -> Counter[tuple[str, str]]:
    """Count how many of the named backends each host and path leads to."""
    routes = {
        (host, entry.path, entry.backend)
        for group in (report.exposure.host_groups if isinstance(report.exposure, Exposure) else ())
        for entry in group.paths
        if entry.backend in names
        for host in group.hosts
    }
    return Counter((host, path) for host, path, _ in routes)
