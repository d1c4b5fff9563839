# SPDX-License-Identifier: Apache-2.0
"""Merges the incidents that have one cause, so that each failure is reported once."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from gtm.incidents.wording import abbreviate_names
from gtm.model.incident import Incident, IncidentSeverity

_CLUSTER_FAILURES = ("cluster-lost", "cluster-out", "listener-out")


def merge_by_cause(incidents: Sequence[Incident]) -> list[Incident]:
    """Merge each service that is down with the failure of its only cluster, and grouped services likewise.

    A cluster's own incident is dropped if all its services are down in several clusters, because the
    services are then the cause.
    """
    outage_by_service = {
        incident.services[0]: incident for incident in incidents if incident.kind == "service-down"
    }
    grouped = {
        incident.clusters[0]: incident.services for incident in incidents if incident.kind == "grouped"
    }
    failed_cluster_counts = Counter(
        name for incident in incidents if incident.kind in _CLUSTER_FAILURES for name in incident.services
    )
    multi_cluster_outages = {
        name
        for name, incident in outage_by_service.items()
        if 1 < len(incident.clusters) <= failed_cluster_counts[name]
    }
    merged = []
    absorbed_ids: set[str] = set()
    for incident in incidents:
        is_covered = incident.kind == "cluster-out" and all(
            name in multi_cluster_outages and incident.clusters[0] in outage_by_service[name].clusters
            for name in incident.services
        )
        if incident.kind == "grouped" or is_covered:
            continue
        if incident.kind in (*_CLUSTER_FAILURES, "recovering", "awaiting-failback"):
            grouped_services = grouped.get(incident.clusters[0], ())
            incident = replace(incident, services=tuple(sorted({*incident.services, *grouped_services})))
        if incident.kind in _CLUSTER_FAILURES:
            single_cluster_outages = [
                outage_by_service[name]
                for name in incident.services
                if name in outage_by_service and outage_by_service[name].clusters == incident.clusters
            ]
            absorbed_ids.update(service.id for service in single_cluster_outages)
            incident = (
                _without_failover(incident, single_cluster_outages) if single_cluster_outages else incident
            )
        merged.append(incident)
    return [incident for incident in merged if incident.id not in absorbed_ids]


def _without_failover(cluster_incident: Incident, service_down_incidents: Sequence[Incident]) -> Incident:
    names = abbreviate_names([incident.services[0] for incident in service_down_incidents])
    other_reactions = (
        ""
        if len(service_down_incidents) == len(cluster_incident.services)
        else f" {cluster_incident.reaction}"
    )
    return replace(
        cluster_incident,
        severity=IncidentSeverity.CRITICAL,
        may_be_intended=False,
        effect=f"Requests for {names} probably fail, because there is no other cluster to use.",
        reaction=f"{service_down_incidents[0].summary}.{other_reactions}",
    )
