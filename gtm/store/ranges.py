# SPDX-License-Identifier: Apache-2.0
"""Read part of a long history: a range of keys, or the values of listed keys, a few at a time."""

from collections.abc import AsyncIterator, Container, Sequence

from gtm.store.protocol import Entry, Store

_VALUES_PER_READ = 16


async def read_entry(store: Store, key: str) -> Entry | None:
    return next((entry for entry in (await store.list(key, limit=1)).entries if entry.key == key), None)


async def read_range(
    store: Store, start_key: str, end_key: str, page_size: int, *, keys_only: bool = False
) -> list[Entry]:
    """The entries from `start_key` up to, but not including, `end_key`.

    Reads at most `page_size` entries too many.
    """
    prefix = start_key
    while not end_key.startswith(prefix):
        prefix = prefix[:-1]
    in_range: list[Entry] = []
    while start_key < end_key:
        entries = (await store.list(prefix, start=start_key, limit=page_size, keys_only=keys_only)).entries
        in_range += (entry for entry in entries if entry.key < end_key)
        if len(entries) < page_size:
            break
        start_key = key_after(entries[-1].key)
    return in_range


async def read_values(
    store: Store, listed_entries: Sequence[Entry], keys_to_skip: Container[str] = ()
) -> AsyncIterator[tuple[str, list[Entry]]]:
    """Read the values of a keys-only listing in chunks, from its end, leaving out `keys_to_skip`.

    Yields each chunk in key order, with the lowest key covered so far. Keys deleted meanwhile are left out.
    """
    for stop in range(len(listed_entries), 0, -_VALUES_PER_READ):
        chunk = [entry.key for entry in listed_entries[max(0, stop - _VALUES_PER_READ) : stop]]
        if unread_keys := [key for key in chunk if key not in keys_to_skip]:
            count = chunk.index(unread_keys[-1]) - chunk.index(unread_keys[0]) + 1
            entries = await read_range(store, unread_keys[0], key_after(unread_keys[-1]), count)
            yield chunk[0], [entry for entry in entries if entry.key in unread_keys]


def key_after(key: str) -> str:
    """The lowest key that sorts after this one."""
    return f"{key}\0"
