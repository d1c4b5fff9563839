# SPDX-License-Identifier: Apache-2.0
"""Holds the deletion of resources whose last object went with a removed or rebuilt cluster. Pure.

Sync cannot know whether Git still has such an object, so an operator decides.
"""

import dataclasses

from msgspec.structs import replace

from gtm.control.writes.sync_copies import copies_of
from gtm.sync.copies import with_copies
from gtm.sync.deletions import deletion_digest
from gtm.sync.reconcile import SyncDiff


def with_held_orphans(diff: SyncDiff) -> SyncDiff:
    """Add the writes that record one held deletion for all orphans."""
    digest = deletion_digest(diff.orphans)
    held = {
        key: with_copies(
            resource,
            {name: replace(copy, held=digest, blocked="") for name, copy in copies_of(resource).items()},
        )
        for key, resource in diff.orphans.items()
    }
    return dataclasses.replace(diff, to_write={**diff.to_write, **held})
