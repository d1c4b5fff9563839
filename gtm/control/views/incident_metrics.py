# SPDX-License-Identifier: Apache-2.0
"""The metrics of active incidents. The alert rules page on them, and name their services and clusters."""

from collections import Counter
from collections.abc import Iterator, Sequence

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from gtm.model.incident import Incident

MAX_SERVICES_PER_KIND = 100
"""Further services share a series without a service, so they still page."""


def incident_metrics(incidents: Sequence[Incident]) -> Iterator[Metric]:
    by_kind = GaugeMetricFamily(
        "gtm_incidents", "Active incidents; absent if there are none", labels=["kind", "severity"]
    )
    counts = Counter((incident.kind, incident.severity.value) for incident in incidents)
    for labels, count in sorted(counts.items()):
        by_kind.add_metric(labels, count)
    # Many scrape configurations add `cluster` and `service` labels, which would displace ours.
    subjects = GaugeMetricFamily(
        "gtm_incident_info",
        "1 for each service of an active incident; absent if there are none",
        labels=["kind", "severity", "gtm_cluster", "gtm_service"],
    )
    for subject in sorted(set(_subjects(incidents))):
        subjects.add_metric(subject, 1)
    yield from (by_kind, subjects)
    yield GaugeMetricFamily("gtm_alarms", "Active incidents in `gtm status`", value=len(incidents))


def _subjects(incidents: Sequence[Incident]) -> Iterator[tuple[str, str, str, str]]:
    named = Counter[str]()
    for incident in incidents:
        for service in incident.failing_services or incident.services or ("",):
            named[incident.kind] += 1
            label = service if named[incident.kind] <= MAX_SERVICES_PER_KIND else ""
            yield incident.kind, incident.severity.value, _cluster_of(incident), label


def _cluster_of(incident: Incident) -> str:
    """Return the cluster that the incident is about. A service's clusters can change while it lasts."""
    if incident.kind == "active-down" and len(incident.clusters) == 1:
        return incident.clusters[0]  # the active cluster, whose loss has its own page
    subject = incident.id.split("/")[1:]
    is_about_service = "/".join(subject[:2]) in incident.services
    return next((name for name in subject if name in incident.clusters and not is_about_service), "")
