# SPDX-License-Identifier: Apache-2.0
"""Remembers which changes an incident's text names. Responses and notifications have only the text."""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import asdict

from gtm.model.incident import Incident
from gtm.model.recent_changes import RecentChange


class ChangeReference(NamedTuple):
    """An audit record that an incident names, or for which it offers `gtm rollback`."""

    record: int
    is_rollback: bool = False


class _IncidentWithReferences(Incident, frozen=True, kw_only=True):
    references: frozenset[ChangeReference]


def references_to(changes: Iterable[RecentChange]) -> set[ChangeReference]:
    """Return the references of a text that names these changes."""
    return {ChangeReference(change.record) for change in changes}


def references_in_remedy(change: RecentChange) -> set[ChangeReference]:
    return {ChangeReference(change.record, is_rollback=True)} if change.offers_rollback else set()


def references_of(incident: Incident) -> frozenset[ChangeReference]:
    return incident.references if isinstance(incident, _IncidentWithReferences) else frozenset()


def with_references(incident: Incident, references: Iterable[ChangeReference]) -> Incident:
    """Replace the references. Without any, the result is a plain `Incident`, which may leave the process."""
    fields = asdict(incident)
    fields.pop("references", None)
    if references := frozenset(references):
        return _IncidentWithReferences(**fields, references=references)
    return Incident(**fields)
