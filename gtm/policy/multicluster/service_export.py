# SPDX-License-Identifier: Apache-2.0
"""Merges the ServiceExports of several clusters into one service, following KEP-1645. Pure.

Implements its section "Constraints and Conflict Resolution". The oldest export wins a conflict, the cluster
name breaks ties, and every conflict is reported.

| Property | Merged value |
|---|---|
| ports | the union, by name, then by protocol and number; missing ports are reported ("Service Port") |
| headless | from the oldest export ("Headlessness") |
| session affinity | from the oldest export ("Session Affinity") |
| internal traffic policy, traffic distribution | from the oldest export (sections of the same names) |
| exported labels, annotations | from the oldest export ("Labels and Annotations") |
| IP families | the union; callers of a headless service may reach some endpoints over one family only |
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from gtm.model.ids import ClusterName
from gtm.model.multicluster_service import Export, ExportConflict, ExportedPort

ServiceExportsByAge = Sequence[tuple[ClusterName, Export]]


@dataclass(frozen=True, slots=True, kw_only=True)
class MergedExport:
    """A service merged from several exports. The values of the `oldest` export come first in each union."""

    clusters: tuple[ClusterName, ...]
    oldest: Export
    ports: tuple[ExportedPort, ...]
    ip_families: tuple[str, ...]
    conflicts: tuple[ExportConflict, ...]


def sort_exports_by_age(exports: Mapping[ClusterName, Export]) -> ServiceExportsByAge:
    """Sort exports oldest first."""
    return sorted(exports.items(), key=lambda item: (item[1].since, item[0]))


def merge_exports(exports: Mapping[ClusterName, Export]) -> MergedExport:
    ordered = sort_exports_by_age(exports)
    ports, conflicts = _merge_ports(ordered)
    return MergedExport(
        clusters=tuple(sorted(exports)),
        oldest=ordered[0][1],
        ports=ports,
        ip_families=tuple(dict.fromkeys(family for _, export in ordered for family in export.ip_families)),
        conflicts=(*conflicts, *_property_conflicts(ordered)),
    )


def _merge_ports(
    exports_by_age: ServiceExportsByAge,
) -> tuple[tuple[ExportedPort, ...], tuple[ExportConflict, ...]]:
    merged: list[tuple[ClusterName, ExportedPort]] = []
    clashes: list[str] = []
    for cluster, export in exports_by_age:
        for port in export.ports:
            existing = next((entry for entry in merged if entry[1].name == port.name), None) or next(
                (
                    entry
                    for entry in merged
                    if (entry[1].transport, entry[1].port) == (port.transport, port.port)
                ),
                None,
            )
            if existing is None:
                merged.append((cluster, port))
            elif _format_port(existing[1]) != _format_port(port):
                clashes.append(
                    f"{_format_port(existing[1])} from {existing[0]} takes precedence over "
                    f"{_format_port(port)} from {cluster}"
                )
    clashes += [
        f"{_format_port(port)} is in {owner}, not in {', '.join(lacking)}"
        for owner, port in merged
        if (
            lacking := [
                cluster for cluster, export in exports_by_age if not _has_equivalent_port(export, port)
            ]
        )
    ]
    conflicts = (ExportConflict("PortConflict", f"ports: {'; '.join(clashes)}"),) if clashes else ()
    return tuple(port for _, port in merged), conflicts


def _has_equivalent_port(export: Export, wanted_port: ExportedPort) -> bool:
    """Return whether an export has a port with the same name, or the same protocol and number."""
    return any(
        port.name == wanted_port.name
        or (port.transport, port.port) == (wanted_port.transport, wanted_port.port)
        for port in export.ports
    )


def _format_port(port: ExportedPort) -> str:
    """Format the properties of a port that callers can see."""
    app_protocol = f" ({port.app_protocol})" if port.app_protocol else ""
    return f"{port.name or 'unnamed'} {port.port}/{port.transport}{app_protocol}"


def _property_conflicts(exports_by_age: ServiceExportsByAge) -> Iterator[ExportConflict]:
    oldest_cluster, oldest_export = exports_by_age[0]

    def timeout(export: Export) -> int:
        """Return the affinity timeout. Missing affinity is a different conflict, so it counts as equal."""
        return (export.affinity_s or oldest_export.affinity_s) if oldest_export.affinity_s else 0

    def families(export: Export) -> str:
        """Return the IP families if the service is headless. Otherwise gateways reach any family."""
        if oldest_export.headless:
            return " and ".join(sorted(export.ip_families or oldest_export.ip_families))
        return ""

    properties: tuple[tuple[str, str, Callable[[Export], object]], ...] = (
        ("TypeConflict", "type", lambda export: "Headless" if export.headless else "ClusterSetIP"),
        (
            "SessionAffinityConflict",
            "sessionAffinity",
            lambda export: "ClientIP" if export.affinity_s else "None",
        ),
        ("SessionAffinityConfigConflict", "sessionAffinityConfig", timeout),
        (
            "InternalTrafficPolicyConflict",
            "internalTrafficPolicy",
            lambda export: export.internal_traffic_policy or "Cluster",
        ),
        (
            "TrafficDistributionConflict",
            "trafficDistribution",
            lambda export: export.traffic_distribution or "the default",
        ),
        ("IPFamilyConflict", "ipFamilies", families),
        ("LabelsConflict", "exportedLabels", lambda export: export.labels),
        ("AnnotationsConflict", "exportedAnnotations", lambda export: export.annotations),
    )
    for reason, name, value_of in properties:
        differing = [
            cluster for cluster, export in exports_by_age if value_of(export) != value_of(oldest_export)
        ]
        if differing:
            value = value_of(oldest_export)
            shown = "the value" if isinstance(value, dict) else value
            yield ExportConflict(
                reason,
                f"{name}: {shown} from {oldest_cluster} takes precedence "
                f"over the value from {', '.join(differing)}",
            )
