# SPDX-License-Identifier: Apache-2.0
"""The `Store` interface: keys with revisions, lossless watches and compare-and-swap writes.

Values are opaque bytes (see gtm.store.codec). All keys are relative to the store's prefix.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, slots=True)
class Entry:
    """One existing key. `lease` is 0 if it has no lease."""

    key: str
    value: bytes
    mod_revision: int
    create_revision: int = 0
    lease: int = 0


@dataclass(frozen=True, slots=True)
class StoreKeyChange:
    """One key's new value, or None where it was deleted."""

    key: str
    value: bytes | None
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Listing:
    """All keys under a prefix at one revision of one etcd cluster, sorted by key.

    `history_regressed` is set if the store saw its history replaced since the last request (another cluster
    ID, a lower revision or a lower Raft term). False proves nothing, so readers must also check their own
    state.
    """

    entries: tuple[Entry, ...]
    revision: int
    cluster_id: int
    history_regressed: bool = False
    follows_takeover: bool = False
    """Whether a takeover has superseded the previous listing of this stream."""


@dataclass(frozen=True, slots=True)
class RevisionBatch:
    """All changes of one revision. An empty batch reports progress up to `revision`."""

    changes: tuple[StoreKeyChange, ...]
    revision: int


@dataclass(frozen=True, slots=True)
class Member:
    """One member of the store's cluster. `peer_host` is its peer address."""

    name: str
    peer_host: str
    is_learner: bool = False


@dataclass(frozen=True, slots=True)
class Compare:
    """Requires the key's mod revision to equal `mod_revision`. 0 requires the key to be absent."""

    key: str
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Put:
    """Write a value. With a lease, the key is deleted when the lease ends."""

    key: str
    value: bytes
    lease_id: int = 0


@dataclass(frozen=True, slots=True)
class Delete:
    """Remove one key. Removing an absent key is not an error."""

    key: str


@dataclass(frozen=True, slots=True)
class DeletePrefix:
    """Remove every key that starts with `prefix`. An empty prefix raises ValueError on commit."""

    prefix: str


@dataclass(frozen=True, slots=True)
class Committed:
    """The revision of a committed transaction, and the ID of the etcd cluster that committed it."""

    revision: int
    cluster_id: int


WriteOperation = Put | Delete | DeletePrefix


class Store(Protocol):
    """The contract of MemoryStore, SqliteStore and EtcdStore, checked by tests/contract/test_store.py."""

    async def list(
        self,
        prefix: str = "",
        *,
        start: str = "",
        limit: int = 0,
        limit_from_end: bool = False,
        keys_only: bool = False,
        skip_prefixes: Sequence[str] = (),
    ) -> Listing:
        """Return the keys under `prefix` at one revision that includes every acknowledged write.

        `start` omits the keys below it, and `skip_prefixes` the keys with one of its prefixes. `limit` keeps
        only the first N keys, or with `limit_from_end` the last N; the entries are in ascending order either
        way. `keys_only` leaves the values empty. For `limit_from_end`, etcd reads the whole range from its
        disk.

        Raises StoreUnavailable.
        """
        ...

    def follow(
        self, prefix: str = "", after_revision: int | None = None, *, skip_prefixes: Sequence[str] = ()
    ) -> AsyncGenerator[Listing | RevisionBatch]:
        """Yield every change under `prefix` once and in order, as one Batch per revision.

        The first item is a Listing. With `after_revision`, the stream starts at the next revision instead, if
        the store still has that history. A new Listing follows a compaction or a regression (another cluster
        ID or a lower revision, from a wiped or restored store). An empty Batch reports progress. The
        generator retries instead of raising StoreUnavailable, and ends only when the store is closed. Use it
        with `contextlib.aclosing`.

        `skip_prefixes` applies to the Listings, as in `list`. Batches still include the changes of those
        keys.
        """
        ...

    async def commit(self, compares: Sequence[Compare], operations: Sequence[WriteOperation]) -> Committed:
        """Apply all operations in one revision if all compares succeed.

        Raises StaleWrite if a compare fails or a lease has expired, and RecordError if the request is too
        large. Raises StoreUnavailable if no endpoint responds or the outcome is unknown; read again to find
        out.
        """
        ...

    async def grant(self, ttl_s: int) -> int:
        """Create a lease and return its ID, which is never 0. Raises StoreUnavailable."""
        ...

    async def keep_alive(self, lease: int) -> bool:
        """Renew a lease once. Returns False if it no longer exists. Raises StoreUnavailable."""
        ...

    async def revoke(self, lease: int) -> None:
        """Revoke a lease, if it still exists, and delete its keys. Raises StoreUnavailable."""
        ...

    async def members(self) -> tuple[Member, ...]:
        """Return the cluster members, sorted by name; empty for an in-process store.

        Raises StoreUnavailable.
        """
        ...

    def reachable(self) -> bool:
        """Return whether the last request to the store succeeded."""
        ...

    def silent_s(self) -> float:
        """Return the seconds since the last response of a store that has become unreachable, or else 0."""
        ...

    async def close(self) -> None:
        """Close the connections and end all `follow` generators. Idempotent."""
        ...


def reject_conflicting_operations(operations: Sequence[WriteOperation]) -> None:
    """Raise ValueError if the operations touch a key twice or delete an empty prefix."""
    touched = [operation.key for operation in operations if not isinstance(operation, DeletePrefix)]
    prefixes = [operation.prefix for operation in operations if isinstance(operation, DeletePrefix)]
    if not all(prefixes):
        raise ValueError("cannot delete every key; specify a prefix")
    duplicates = sorted(key for key, count in Counter(touched).items() if count > 1)
    duplicates += sorted(key for key in touched if key.startswith(tuple(prefixes)))
    if duplicates:
        raise ValueError(
            f"a transaction touches {', '.join(duplicates)} twice; a key can change only once per revision"
        )


def count_fitting(operations: Sequence[WriteOperation], max_bytes: int) -> int:
    """Return how many leading operations fit in one transaction, and at least one."""
    size = 0
    for count, operation in enumerate(operations):
        size += len(operation.value) if isinstance(operation, Put) else 0
        if count and size > max_bytes:
            return count
    return len(operations)
