# SPDX-License-Identifier: Apache-2.0
"""Ignores the backends of Ingresses and routes that are empty in every cluster. Pure.

Such a backend makes every cluster look down, which would hide the failure of another backend in one of them.
A silent or lost cluster counts with its last report. Otherwise its loss would make a broken survivor look
healthy. Nothing is ignored while a report lists no backends, as those of older agents do.
"""

from immutables import Map
from msgspec.structs import replace

from gtm.model.ids import ClusterName
from gtm.model.report import BackendHealth, Exposure, ServiceReport, least_healthy


def ignore_empty_backends(reports: Map[ClusterName, ServiceReport]) -> Map[ClusterName, ServiceReport]:
    """Return a service's reports, counted without the backends that no cluster has pods for."""
    backends_by_cluster = {cluster: backends_of(report) for cluster, report in reports.items()}
    if not all(backends_by_cluster.values()):
        return reports
    for cluster, backends in backends_by_cluster.items():
        report = reports[cluster]
        counted = [
            backend
            for backend in backends
            if backend.localities
            or any(_may_have_pods(other, backend.name, backends) for other in backends_by_cluster.values())
        ]
        # The health of an exported Service is that of its own pods.
        if 0 < len(counted) < len(backends) and not report.export:
            subsets = [counts for counts in report.localities if counts.subset]
            localities = (*least_healthy(counted, region_of(report)), *subsets)
            reports = reports.set(cluster, replace(report, localities=localities))
    return reports


def backends_of(report: ServiceReport) -> tuple[BackendHealth, ...]:
    return report.exposure.backends if isinstance(report.exposure, Exposure) else ()


def region_of(report: ServiceReport) -> str:
    return report.localities[0].locality.region if report.localities else ""


def _may_have_pods(other: tuple[BackendHealth, ...], name: str, own: tuple[BackendHealth, ...]) -> bool:
    """Return whether another cluster has pods for a backend that is empty here.

    A cluster that lacks the name may use another name, but only if it has more backends with pods.
    """
    for backend in other:
        if backend.name == name:
            return bool(backend.localities)
    return _count_with_pods(other) > _count_with_pods(own)


def _count_with_pods(backends: tuple[BackendHealth, ...]) -> int:
    return sum(bool(backend.localities) for backend in backends)
