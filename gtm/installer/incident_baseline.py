# SPDX-License-Identifier: Apache-2.0
"""Tells the incidents that an upgrade may have caused from those that were there before. Pure."""

from collections.abc import Collection, Iterable

import msgspec

from gtm.model.incident import Incident
from gtm.model.incident_kinds import Trait, has_trait
from gtm.policy.closed_access.record import INCIDENT_KIND


class FleetIncidentStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a status response that an upgrade reads."""

    incidents: tuple[Incident, ...]


class PreUpgradeIncidents(msgspec.Struct, frozen=True, kw_only=True):
    """The problems that a fleet had before an upgrade."""

    incident_ids: frozenset[str] = frozenset()


def incident_baseline(
    status: FleetIncidentStatus, ids_expected_from_upgrade: Iterable[str] = ()
) -> PreUpgradeIncidents:
    active_ids = (incident.id for incident in status.incidents)
    return PreUpgradeIncidents(incident_ids=frozenset({*active_ids, *ids_expected_from_upgrade}))


def _describes_resources(incident: Incident) -> bool:
    """Return whether the resources alone cause the incident, so that an upgrade only reports it."""
    if incident.kind == "recovery-not-ready":
        return incident.may_be_intended  # Policies close the plan's ports.
    if incident.kind == "resource-warning":
        return not incident.clusters  # A warning that names clusters also depends on the plan or an agent.
    return has_trait(incident, Trait.ALLOWS_UPGRADE)


def _is_accepted(incident: Incident, accepted_causes: Collection[str]) -> bool:
    """The incident that folds the excess has no cause, but ten others of its kind have one."""
    if incident.kind != INCIDENT_KIND or not accepted_causes:
        return False
    return incident.id.split("/")[1] in {*accepted_causes, "more"}


def new_incident_summaries(
    status: FleetIncidentStatus, baseline: PreUpgradeIncidents, accepted_causes: Collection[str] = ()
) -> list[str]:
    return [
        incident.summary
        for incident in status.incidents
        if incident.id not in baseline.incident_ids
        and not incident.has_never_worked
        and not _is_accepted(incident, accepted_causes)
        and not _describes_resources(incident)
    ]
