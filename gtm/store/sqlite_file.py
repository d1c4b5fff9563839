# SPDX-License-Identifier: Apache-2.0
"""The file format of the embedded store: one SQLite table with the current value of each key.

Every call blocks. gtm.store.sqlite decides what to write, and when.
"""

import os
import secrets
import sqlite3
import zlib
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.store.protocol import Entry, Listing

FORMAT = 1
"""The format version, stored as SQLite's `user_version`."""
_APPLICATION_ID = int.from_bytes(b"gtm ")
_MAX_LOG_BYTES = 4 * 1024 * 1024
_SCHEMA = f"""
PRAGMA auto_vacuum = FULL;
VACUUM;
BEGIN;
CREATE TABLE store (cluster_id INTEGER NOT NULL, revision INTEGER NOT NULL);
CREATE TABLE entries (
    key TEXT PRIMARY KEY, value BLOB NOT NULL, mod_revision INTEGER NOT NULL,
    create_revision INTEGER NOT NULL, lease INTEGER NOT NULL, lease_ttl_s INTEGER NOT NULL,
    checksum INTEGER NOT NULL
);
PRAGMA application_id = {_APPLICATION_ID};
PRAGMA user_version = {FORMAT};
"""


class SqliteFile:
    """An open database, which stays locked until it is closed or the process ends.

    Raises ConfigError if the file is in use, corrupt, of a newer format or cannot be created. Such a file is
    left as it is. Only one thread at a time may use the object.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            if not path.exists():
                path.touch(0o600)
            if not os.access(path, os.R_OK | os.W_OK):
                raise ConfigError([f"{path}: this user cannot read and write it; change its owner or mode"])
            self._db = sqlite3.connect(path, timeout=0, check_same_thread=False)
        except (OSError, sqlite3.Error) as error:
            raise ConfigError([f"{path}: cannot be opened: {getattr(error, 'strerror', error)}"]) from error
        with ExitStack() as on_error:
            on_error.callback(self._db.close)
            self._prepare()
            on_error.pop_all()

    def read(self) -> tuple[Listing, dict[int, int]]:
        """Return all entries, and the TTL of each lease that they use. Raises ConfigError."""
        entries = []
        leases = {}
        try:
            (cluster_id, revision), *_ = self._db.execute("SELECT * FROM store").fetchall()
            for *fields, ttl_s, checksum in self._db.execute("SELECT * FROM entries ORDER BY key").fetchall():
                entry = Entry(*fields)
                if checksum != _checksum(entry):
                    raise self._corrupt(f"wrong checksum for {entry.key!r}")
                entries.append(entry)
                if entry.lease:
                    leases[entry.lease] = ttl_s
        except (sqlite3.Error, TypeError, ValueError) as error:
            raise self._corrupt(str(error)) from error
        return Listing(tuple(entries), revision, cluster_id), leases

    def write(
        self, changed_entries: Mapping[str, Entry | None], revision: int, ttl_s_by_lease: Mapping[int, int]
    ) -> None:
        """Write and delete keys in one transaction, and sync it to disk. Raises StoreUnavailable."""
        if not os.path.exists(self._path):  # SQLite would write to the open file, which no restart reads
            raise StoreUnavailable(
                f"{self._path}: was deleted or moved; run `gtm backup`, restart, and run `gtm restore`"
            )
        rows = (
            (
                entry.key,
                entry.value,
                entry.mod_revision,
                entry.create_revision,
                entry.lease,
                ttl_s_by_lease.get(entry.lease, 0),
                _checksum(entry),
            )
            for entry in changed_entries.values()
            if entry is not None
        )
        deleted = ((key,) for key, entry in changed_entries.items() if entry is None)
        try:
            with self._db:
                self._db.executemany("DELETE FROM entries WHERE key = ?", deleted)
                self._db.executemany("REPLACE INTO entries VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
                self._db.execute("UPDATE store SET revision = ?", (revision,))
        except sqlite3.Error as error:
            raise StoreUnavailable(self._describe(error)) from error

    def close(self) -> None:
        """Release the file. Idempotent."""
        self._db.close()

    def _prepare(self) -> None:
        try:
            self._db.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; ROLLBACK")
            if self._pragma("schema_version") == 0:
                self._db.executescript(_SCHEMA)
                self._db.execute("INSERT INTO store VALUES (?, 1)", (1 + secrets.randbits(62),))
                self._db.commit()
            self._check()
            self._db.executescript(
                "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; "
                f"PRAGMA journal_size_limit = {_MAX_LOG_BYTES}"
            )
        except sqlite3.OperationalError as error:
            raise ConfigError([self._describe(error)]) from error
        except (sqlite3.Error, UnicodeDecodeError) as error:
            raise self._corrupt(str(error)) from error

    def _check(self) -> None:
        if self._pragma("application_id") != _APPLICATION_ID:
            raise ConfigError([f"{self._path}: is another program's database; use another state directory"])
        if (version := self._pragma("user_version")) != FORMAT:
            problem = f"{self._path}: has format version {version}, and this release reads version {FORMAT}"
            raise ConfigError([f"{problem}; run the newer gtm that wrote it, or use another state directory"])
        if (result := self._pragma("quick_check(1)")) != "ok":
            raise self._corrupt(" ".join(str(result).split()))

    def _pragma(self, name: str) -> object:
        return self._db.execute(f"PRAGMA {name}").fetchall()[0][0]

    def _describe(self, error: sqlite3.Error) -> str:
        match getattr(error, "sqlite_errorcode", 0) & 0xFF:
            case sqlite3.SQLITE_BUSY:
                return f"{self._path}: is in use by another process; stop it, or use another state directory"
            case sqlite3.SQLITE_FULL:
                return f"{self._path}: the disk is full; free some space"
            case _:
                return f"{self._path}: {error}; check the disk's free space and the directory's permissions"

    def _corrupt(self, reason: str) -> ConfigError:
        fix = "move it away to start without the saved overrides and audit log, and then restore a backup"
        return ConfigError([f"{self._path}: is corrupt ({reason}); {fix}"])


def _checksum(entry: Entry) -> int:
    """SQLite checks the structure of its pages, but not their content."""
    header = f"{entry.key} {entry.mod_revision} {entry.create_revision} {entry.lease}"
    return zlib.crc32(entry.value, zlib.crc32(header.encode()))
