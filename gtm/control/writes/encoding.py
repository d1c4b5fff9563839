# SPDX-License-Identifier: Apache-2.0
"""Encodes a change of resources as store values, with the values that undo it."""

from collections.abc import Sequence

from gtm.control.writes import audit_log
from gtm.model.document import Document
from gtm.model.ids import DocumentKey
from gtm.model.world import World
from gtm.policy.multicluster.implicit_services import is_implied
from gtm.store import codec, keys
from gtm.store.bulk.stored_format import MAX_INLINE_BYTES, StoreKeyWrite, UndoEntry, size_of

_MAX_SINGLE_OPERATIONS = 1024
_MAX_SINGLE_BYTES = 5 * 1024 * 1024
"""A change up to this size is tried as one transaction first, because etcd's limits may be raised."""


def encode_change(
    world: World, documents_to_write: Sequence[Document], keys_to_delete: Sequence[DocumentKey]
) -> tuple[list[StoreKeyWrite], list[UndoEntry], str | None]:
    """The new and previous values, and the audit record's `before`, which is None for a bulk change."""
    values = [
        *((document.key, codec.encode(document)) for document in documents_to_write),
        *((key, None) for key in keys_to_delete),
    ]
    writes: list[StoreKeyWrite] = [(keys.document(key), value) for key, value in values]
    previous = [
        UndoEntry(
            stored,
            _stored_value(world, key),
            world.revisions.get(stored, 0),
            world.created.get(key, 0),
            value is None,
        )
        for (key, value), (stored, _) in zip(values, writes, strict=True)
    ]
    if len(writes) > _MAX_SINGLE_OPERATIONS or size_of(writes) > _MAX_SINGLE_BYTES:
        return writes, previous, None
    old_values = {previous_value.key: previous_value.value for previous_value in previous}
    before = audit_log.pack_previous_values(old_values)
    # Replacing what only a bulk change could store must be possible to roll back too.
    if not before and size_of(old_values.items()) > MAX_INLINE_BYTES:
        return writes, previous, None
    return writes, previous, before


def _stored_value(world: World, key: DocumentKey) -> bytes | None:
    """Return a resource's value in etcd, or None if it has none, even while it is still in effect."""
    document = None if keys.document(key) in world.held else world.documents.get(key)
    return codec.encode(document) if document is not None and not is_implied(document) else None
