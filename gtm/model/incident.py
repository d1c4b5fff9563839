# SPDX-License-Identifier: Apache-2.0
"""Incidents, and the planned activity that is shown beside them."""

from enum import StrEnum

import msgspec

from gtm.model.ids import Sentence, ServiceName, UnixTime


class IncidentSeverity(StrEnum):
    """How urgent an incident is."""

    CRITICAL = "critical"
    """Requests fail, or gtm could not react to a failure."""
    WARNING = "warning"
    """Traffic is being served, but an operator should act."""


class Incident(msgspec.Struct, frozen=True, kw_only=True):
    """One cause of trouble, with its effect, gtm's reaction and the next step."""

    id: str
    """The kind and the subject, such as `cluster-lost/eu`. It is the same on every manager while it lasts."""
    kind: str
    """The kind of incident, such as `cluster-lost`."""
    severity: IncidentSeverity
    """How urgent the incident is."""
    started_s: UnixTime | None = None
    """The Unix time at which the incident began, if that is known."""
    summary: str
    """What is wrong, as one sentence."""
    services: tuple[ServiceName, ...] = ()
    """The affected services, as `namespace/name`."""
    clusters: tuple[str, ...] = ()
    """The affected clusters."""
    effect: Sentence = ""
    """The effect on traffic."""
    reaction: Sentence = ""
    """What gtm did: where the traffic went, or why nothing moved."""
    next_step: Sentence = ""
    """What to do, with a command or a link to a runbook."""
    may_be_intended: bool = False
    """Whether the cause may be a choice: a service that is scaled to zero, or a witness that does not run."""
    has_never_worked: bool | msgspec.UnsetType = msgspec.UNSET
    """True if only hosts or addresses fail that have never responded to gtm's checks. It stops no upgrade."""
    failing_services: tuple[ServiceName, ...] | msgspec.UnsetType = msgspec.UNSET
    """For a critical incident of a link, the `services` whose calls fail on it."""
    subject: str | msgspec.UnsetType = msgspec.UNSET
    """The site of `process-down`, the node of `peer-silent`, or the secondary (if any) of `process-fault`."""


def is_about(incident: Incident, name: str) -> bool:
    """Return whether this site, process, etcd member or secondary DNS server is the incident's subject."""
    if incident.subject is not msgspec.UNSET:
        return incident.subject == name
    return incident.id == f"{incident.kind}/{name}"


class Activity(msgspec.Struct, frozen=True, kw_only=True):
    """A rollout, drain or drill that is running as planned. It raises no alert."""

    kind: str
    """`rollout`, `drain`, `drill`, `return` (a ramp-up), or the action of another override."""
    started_s: UnixTime | None = None
    """The Unix time at which the activity began, if that is known."""
    summary: str
    """What is happening, as one sentence."""
    services: tuple[ServiceName, ...] = ()
    """The affected services, as `namespace/name`. Empty if all services of the clusters are affected."""
    clusters: tuple[str, ...] = ()
    """The affected clusters."""
