# SPDX-License-Identifier: Apache-2.0
"""Incidents of resources that stay in effect although Kubernetes has deleted or edited their objects."""

from collections.abc import Iterator

from gtm.incidents.wording import abbreviate_names, as_sentence
from gtm.model.ids import DocumentKey
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.sync_record import CONFIRM_DELETION, Copy, deleted_copy, held_edits
from gtm.model.world import World

_EFFECT = "Routing differs from Git: no cluster has the objects, but their resources stay in effect."


def held_deletion_incidents(world: World) -> Iterator[Incident]:
    """Yield an incident for each held deletion or edit, and for each resource that another check keeps."""
    edits: dict[str, dict[str, list[DocumentKey]]] = {}
    held: dict[str, dict[DocumentKey, Copy]] = {}
    for key, document in world.documents.items():
        for cluster, digest in held_edits(document.metadata.annotations).items():
            edits.setdefault(digest, {}).setdefault(cluster, []).append(key)
        if (copy := deleted_copy(document.metadata.annotations)) is None:
            continue
        if copy.held:
            held.setdefault(copy.held, {})[key] = copy
        else:
            yield _blocked(key, copy)
    for digest, copies in sorted(held.items()):
        yield _held(digest, dict(sorted(copies.items())))
    for digest, keys_by_cluster in sorted(edits.items()):
        cluster = min(keys_by_cluster)
        yield _held_edit(digest, cluster, sorted(keys_by_cluster[cluster]))


def _held_edit(digest: str, cluster: str, keys: list[DocumentKey]) -> Incident:
    return Incident(
        id=f"deletion-held/{digest}",
        kind="deletion-held",
        severity=IncidentSeverity.WARNING,
        summary=f"the edit {digest} is held, because it removes too many DNS names or a zone's signatures: "
        f"{abbreviate_names([str(key) for key in keys])}",
        services=tuple(service for key in keys for service in _services(key)),
        effect="Routing differs from Git: the previous version stays in effect, and DNS serves its names.",
        reaction="It waits for a confirmation. Other changes take effect as usual.",
        next_step=f'To confirm it, add the annotation {CONFIRM_DELETION}: "{digest}" to any synced object of '
        f"cluster {cluster}. To cancel it, revert the edit.",
    )


def _held(digest: str, copies: dict[DocumentKey, Copy]) -> Incident:
    failures = [f"{key}: {copy.blocked}" for key, copy in copies.items() if copy.blocked]
    return Incident(
        id=f"deletion-held/{digest}",
        kind="deletion-held",
        severity=IncidentSeverity.WARNING,
        summary=f"the deletion {digest} is held: {abbreviate_names([str(key) for key in copies])}",
        services=tuple(service for key in copies for service in _services(key)),
        effect=_EFFECT,
        reaction=f"It was confirmed, but another safety check failed. {as_sentence(failures[0])}"
        if failures
        else "It waits for a confirmation. Other changes take effect as usual.",
        next_step=f'To confirm it, add the annotation {CONFIRM_DELETION}: "{digest}" to any synced object. '
        "To cancel it, restore the objects.",
    )


def _blocked(key: DocumentKey, copy: Copy) -> Incident:
    return Incident(
        id=f"deletion-blocked/{key}",
        kind="deletion-blocked",
        severity=IncidentSeverity.WARNING,
        summary=f"{key}: its deletion fails a safety check: {copy.blocked}",
        services=_services(key),
        effect=_EFFECT,
        reaction="Sync deletes the resource as soon as the check passes.",
        next_step="Remove the cause, or restore the object.",
    )


def _services(key: DocumentKey) -> tuple[str, ...]:
    return (f"{key.namespace}/{key.name}",) if key.kind == "GlobalService" else ()
