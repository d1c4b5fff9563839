# SPDX-License-Identifier: Apache-2.0
"""Reads key ranges from etcd at one revision, in pages of about 1 MiB.

etcd limits a page by keys only, so the size of the next page is estimated from the previous one. A page that
still does not arrive within the request timeout is requested again with fewer keys.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from etcd3 import etcdrpc
from etcd3.etcdrpc.kv_pb2 import KeyValue

from gtm.model.errors import StoreUnavailable
from gtm.store.etcd.channel import EtcdChannelPool
from gtm.store.etcd.error_codes import TimedOut
from gtm.store.etcd.history_check import EtcdResponseHeader

PAGE_BYTES = 1 << 20
_MIN_PAGE_BYTES = 1 << 16
_FIRST_KEYS = 32
_MAX_KEYS = 1000

KeyRange = tuple[bytes, bytes]
"""The first key, and the key after the last."""


@dataclass(frozen=True, slots=True)
class RangePages:
    """The key-value messages of all pages, and the response header of the first page."""

    kvs: list[KeyValue]
    header: EtcdResponseHeader
    history_regressed: bool


class PageSize:
    """The number of keys to request next."""

    def __init__(self) -> None:
        self.key_count = _FIRST_KEYS
        self._target_bytes = PAGE_BYTES
        self._max_keys = _MAX_KEYS
        self._suspect_keys = 0  # the unread keys of a page that timed out; the ceiling applies to these

    def received(self, entry_sizes: Sequence[int]) -> None:
        """Adapt to a page whose entries had these sizes in bytes."""
        if not entry_sizes:
            return
        self._suspect_keys -= len(entry_sizes)
        if self._suspect_keys <= 0:
            self._max_keys = _MAX_KEYS
        # The last entry may be the first of a directory with larger values.
        entry_bytes = max(sum(entry_sizes) // len(entry_sizes), entry_sizes[-1], 1)
        self.key_count = max(1, min(self._target_bytes // entry_bytes, self.key_count * 4, self._max_keys))

    def timed_out(self, *, is_member_healthy: bool) -> None:
        """Shrink after a timeout. Without a sign of life, shrink faster so that the listing fails soon."""
        self._suspect_keys = self.key_count
        self.key_count = self._max_keys = max(1, self.key_count // 16) if is_member_healthy else 1
        self._target_bytes = max(_MIN_PAGE_BYTES, self._target_bytes // 2)


async def read_pages(
    pool: EtcdChannelPool, ranges: Sequence[KeyRange], *, max_total_keys: int, reverse: bool, keys_only: bool
) -> RangePages:
    """Read sorted, disjoint ranges; there must be at least one. Raises Compacted and StoreUnavailable."""
    history_number = pool.history.position.history_number
    page_size = PageSize()
    first_header = None
    regressed = False
    kvs: list[KeyValue] = []
    pending = list(ranges if reverse else reversed(ranges))
    while pending and (max_total_keys <= 0 or len(kvs) < max_total_keys):
        key, end = pending[-1]
        page_size.key_count = (
            min(page_size.key_count, max_total_keys - len(kvs)) if max_total_keys else page_size.key_count
        )
        request = etcdrpc.RangeRequest(
            key=key,
            range_end=end,
            limit=page_size.key_count,
            revision=first_header.revision if first_header else 0,
            keys_only=keys_only,
            sort_order=etcdrpc.RangeRequest.DESCEND if reverse else etcdrpc.RangeRequest.NONE,
        )
        try:
            page = await pool.request("Range", request, is_idempotent=True)
        except TimedOut as error:
            if page_size.key_count == 1 or (first_header is None and not error.is_member_healthy):
                raise
            page_size.timed_out(is_member_healthy=error.is_member_healthy)
            continue
        if first_header is None:
            first_header = page.header
            regressed = history_number != pool.history.position.history_number
        elif page.header.cluster_id != first_header.cluster_id:
            raise StoreUnavailable("etcd: replaced by another cluster while it was being listed")
        kvs += page.kvs
        page_size.received([kv.ByteSize() for kv in page.kvs])
        pending.pop()
        if page.more:
            pending.append((key, kvs[-1].key) if reverse else (kvs[-1].key + b"\0", end))
    assert first_header is not None
    return RangePages(kvs, first_header, regressed)


def prefix_range(prefix: bytes) -> KeyRange:
    """The range of all keys with this prefix. The last byte of UTF-8 text always has a successor."""
    return prefix, prefix[:-1] + bytes([prefix[-1] + 1])


def subtract_ranges(key_range: KeyRange, excluded: Sequence[KeyRange]) -> list[KeyRange]:
    """The parts of `key_range` outside `excluded`, in order."""
    key, end = key_range
    remaining = []
    for excluded_key, excluded_end in sorted(excluded):
        remaining.append((key, min(excluded_key, end)))
        key = max(key, excluded_end)
    remaining.append((key, end))
    return [(start, stop) for start, stop in remaining if start < stop]
