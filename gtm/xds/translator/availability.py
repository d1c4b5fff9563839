# SPDX-License-Identifier: Apache-2.0
"""Finds the clusters that cannot serve a subset or an additional port of a service. Pure."""

from collections.abc import Mapping

from gtm.model.ids import ClusterName
from gtm.model.report import ServiceReport


def missing_subset_or_port(
    subset: str, additional_port: int, reports: Mapping[ClusterName, ServiceReport]
) -> str:
    """Return a message if no exporter has this subset or port, or '' if one has it or may have it."""
    return unserved_message(
        subset, additional_port, clusters_without(subset, additional_port, reports), frozenset(reports)
    )


def unserved_message(
    subset: str,
    additional_port: int,
    clusters_without_endpoints: frozenset[ClusterName],
    exporting_clusters: frozenset[ClusterName],
) -> str:
    if (
        not exporting_clusters
        or clusters_without_endpoints != exporting_clusters
        or (subset and additional_port)
    ):
        return ""
    if subset:
        return f"subset {subset} has no healthy endpoint in any cluster"
    return f"no cluster's endpoints have port {additional_port}"


def clusters_without(
    subset: str, additional_port: int, reports: Mapping[ClusterName, ServiceReport]
) -> frozenset[ClusterName]:
    """Return the clusters that report the subset with no healthy endpoint, or report only other ports.

    A cluster that reports nothing about subsets or ports stays in rotation.
    """
    return frozenset(
        name
        for name, report in reports.items()
        if (subset and _has_no_healthy_endpoint(subset, report))
        or (additional_port and _lacks_port(additional_port, report))
    )


def _has_no_healthy_endpoint(subset: str, report: ServiceReport) -> bool:
    healthy_counts = [locality.healthy for locality in report.localities if locality.subset == subset]
    return bool(healthy_counts) and not any(healthy_counts)


def _lacks_port(port: int, report: ServiceReport) -> bool:
    return bool(report.ports) and all(reported.port != port for reported in report.ports)
