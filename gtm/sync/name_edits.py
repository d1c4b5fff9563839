# SPDX-License-Identifier: Apache-2.0
"""Holds the edits that remove too many DNS names, until an annotation confirms them. IO.

The managers count the names of all pending edits together, because sync writes in batches, and retries a
rejected batch one resource at a time.
"""

from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.ids import DocumentKey
from gtm.model.sync_record import CONFIRM_DELETION
from gtm.sync.reconcile import IN_EFFECT, JsonObject, ObjectSyncResult, SyncDiff
from gtm.sync.writer import ResourceWriter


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
    return dict.fromkeys(keys, ObjectSyncResult(accepted=False, reason_code="Refused", message=message))


def _name_settings(resource: JsonObject | None) -> object:
    """Return the part of a resource that decides which names DNS serves, or None if it has none."""
    if resource is None:
        return None
    spec = resource["spec"]
    if resource["kind"] == "GlobalService":
        settings = (spec.get("hosts"), spec.get("mode") == "observe")
        return settings if any(settings) else None
    return spec if resource["kind"] in ("DnsZone", "DnsPublication") else None
