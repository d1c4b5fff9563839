# SPDX-License-Identifier: Apache-2.0
"""An upgrade stops only at incidents that began after it."""

from gtm.installer.incident_baseline import FleetIncidentStatus, incident_baseline, new_incident_summaries
from gtm.model.incident import Incident, IncidentSeverity


def status_with(**start_by_cluster):
    incidents = tuple(
        Incident(
            id=name, kind="cluster-out", severity=IncidentSeverity.WARNING, started_s=start, summary=name
        )
        for name, start in start_by_cluster.items()
    )
    return FleetIncidentStatus(incidents=incidents)


def test_incidents_of_a_current_manager_are_known_only_by_their_ids():
    baseline = incident_baseline(status_with(ap=90), ["us"])
    assert new_incident_summaries(status_with(ap=90, eu=80, us=210), baseline) == ["eu"]


def test_a_warning_about_a_resource_stops_an_upgrade_if_clusters_are_affected():
    warning = Incident(
        id="resource-warning/GlobalService/shop/web",
        kind="resource-warning",
        severity=IncidentSeverity.WARNING,
        summary="shop/web: its routing policy leaves no cluster for callers in eu",
        clusters=("us",),
    )
    status = FleetIncidentStatus(incidents=(warning,))
    assert new_incident_summaries(status, incident_baseline(status_with())) == [warning.summary]
