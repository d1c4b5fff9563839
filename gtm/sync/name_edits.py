# SPDX-License-Identifier: Apache-2.0
"""Holds the edits that remove too many DNS names, until an annotation confirms them. IO.

The managers count the names of all pending edits together, because sync writes in batches, and retries a
rejected batch one resource at a time.
"""

from collections.abc import Mapping

import structlog
from msgspec.structs import replace

from gtm.control.writes.sync_copies import copies_of
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.sync_record import CONFIRM_DELETION
from gtm.sync.copies import with_copies
from gtm.sync.reconcile import IN_EFFECT, JsonObject, ObjectSyncResult, SyncDiff
from gtm.sync.writer import ResourceWriter

_log = structlog.get_logger()


async def write_name_edits(writer: ResourceWriter, diff: SyncDiff) -> dict[DocumentKey, ObjectSyncResult]:
    """Return the results of the edits that need a confirmation, after writing them if they have it."""
    edits = {
        str(key): key
        for key, resource in diff.to_write.items()
        if _name_settings(resource) != _name_settings(writer.stored.get(key))
    }
    held = await writer.held_edit([diff.to_write[key] for key in edits.values()]) if edits else None
    if held is None:
        return {}
    keys = [edits[name] for name in held.resources]
    message = (
        f"{held.reason}. The previous version stays in effect. To confirm the change, add the annotation "
        f'{CONFIRM_DELETION}: "{held.digest}" to any synced object of this cluster'
    )
    if held.digest in diff.confirmed_digests:
        try:
            await writer.apply([diff.to_write[key] for key in keys], confirmed_digest=held.digest)
        except (ConfigError, GuardRefused) as error:
            message = str(error)
        else:
            return dict.fromkeys(keys, IN_EFFECT)
    result = ObjectSyncResult(accepted=False, reason_code="Refused", message=message, held_digest=held.digest)
    return dict.fromkeys(keys, result)


async def record_held_edits(
    writer: ResourceWriter, cluster: str, unwritten: Mapping[DocumentKey, ObjectSyncResult]
) -> None:
    """Update the digests in the cluster's copies, from which the managers raise an incident.

    A successful write replaces the copy, and so needs no update.
    """
    changed = []
    for key, result in unwritten.items():
        copies = copies_of(writer.stored[key]) if key in writer.stored and not result.accepted else {}
        if cluster in copies and copies[cluster].held_edit != result.held_digest:
            copies[cluster] = replace(copies[cluster], held_edit=result.held_digest)
            changed.append(with_copies(writer.stored[key], copies))
    try:
        if changed:
            await writer.apply(changed)
    except (ConfigError, GuardRefused) as error:
        _log.warning("held_edit_not_recorded", reason=str(error).partition("\n")[0])


def _name_settings(resource: JsonObject | None) -> object:
    """Return the part of a resource that decides which names DNS serves, or None if it has none."""
    if resource is None:
        return None
    spec = resource["spec"]
    if resource["kind"] == "GlobalService":
        settings = (spec.get("hosts"), spec.get("mode") == "observe", bool(spec.get("targets")))
        return settings if any(settings) else None
    return spec if resource["kind"] in ("DnsZone", "DnsPublication") else None
