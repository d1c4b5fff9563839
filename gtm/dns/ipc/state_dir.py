# SPDX-License-Identifier: Apache-2.0
"""The state directory that the supervisor shares with its workers.

It holds the last answer table, the node's cookie secret, and each worker's socket and PID file. A valid table
is never deleted, because workers and nodes start from it.

The previous release must start from the table too, after a rollback. It needs all static records in the
table's own file, so a table with large zones gets that form only when the node stops.
"""

import contextlib
import os
import socket
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from gtm.dns.answer_table.table import AnswerTable, AnswerTableError
from gtm.dns.ipc.saved_records import load_records, prune_records, save_records
from gtm.dns.protocol.cookies import SECRET_SIZE, CookieSecrets, parse_secrets
from gtm.dns.protocol.tsig import TsigKey, keys_by_name, parse_tsig_keys
from gtm.model.errors import ConfigError
from gtm.runtime.files.atomic import replacing, sync_to_disk, write_file
from gtm.runtime.files.encoding import read_text

TABLE_FILE = "table.bin"
COOKIE_FILE = "cookie.key"
SUPERVISED_FILE = "supervised"
"""It holds the digest of a worker's table. Its modification time is the uptime of the last command."""
_SECRET_AGE_S = 86400.0
_MAX_INLINE_RECORD_BYTES = 1024 * 1024
"""About 30,000 records. Every failover writes them again, which takes some milliseconds."""


def save_table(
    state_dir: Path, table: AnswerTable, source_data_age_s: float = 0.0, *, verify: bool = True
) -> list[Path]:
    """Replace the table on disk atomically, and return the new files of static records. Raises OSError.

    The file is backdated by `source_data_age_s`, the age of its source data, before it becomes visible.
    Without `verify`, the static records that are already saved are not read.
    """
    records = table.static_records()
    data = table.to_bytes(with_records=False) if _has_large_zones(table) else table.to_rollback_bytes()
    try:
        new_files = save_records(state_dir, records, verify=verify)
        with replacing(state_dir / TABLE_FILE, "table.next") as temporary:
            write_file(temporary, data, fsync=False)
            if source_data_age_s > 0:
                mtime = time.time() - source_data_age_s
                os.utime(temporary, (mtime, mtime))
    except OSError:
        _prune_unused_records(state_dir)
        raise
    prune_records(state_dir, records)
    return new_files


def _has_large_zones(table: AnswerTable) -> bool:
    return sum(len(static.data) for static in table.static_records().values()) > _MAX_INLINE_RECORD_BYTES


def stage_rollback_table(state_dir: Path) -> Path | None:
    """Copy the saved table in a form that the previous release reads, and return the file to rename over it.

    The copy has the table's age. Return None if none is needed. Raises OSError or AnswerTableError.
    """
    table = load_table(state_dir)
    if table is None or not _has_large_zones(table):
        return None
    staged, mtime = state_dir / "table.rollback", (state_dir / TABLE_FILE).stat().st_mtime
    try:
        write_file(staged, table.to_rollback_bytes())
        os.utime(staged, (mtime, mtime))
    except OSError:
        staged.unlink(missing_ok=True)
        raise
    return staged


def _prune_unused_records(state_dir: Path) -> None:
    """Keep failed attempts from filling the disk."""
    with contextlib.suppress(AnswerTableError):
        saved = load_table(state_dir)
        prune_records(state_dir, saved.static_records() if saved else ())


def flush_table(state_dir: Path, new_files: Sequence[Path] = ()) -> None:
    """Fsync the results of `save_table`. This is slow, so keep it off the publishing path."""
    directories = {path.parent for path in new_files}
    for path in (*new_files, *directories, state_dir / TABLE_FILE):
        with contextlib.suppress(OSError):
            sync_to_disk(path)


def load_table(state_dir: Path) -> AnswerTable | None:
    """Return the saved table, or None if there is none. Raises AnswerTableError if it is unreadable."""
    try:
        data = (state_dir / TABLE_FILE).read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise AnswerTableError(
            f"{state_dir / TABLE_FILE}: {error.strerror}; fix or remove the file"
        ) from error
    try:
        return AnswerTable.from_bytes(data, partial(load_records, state_dir))
    except AnswerTableError as parse_error:
        raise AnswerTableError(f"{state_dir / TABLE_FILE}: {parse_error}") from parse_error


def confirm_table(state_dir: Path, source_data_age_s: float = 0.0) -> None:
    """Record that the saved table was current `source_data_age_s` seconds ago."""
    with contextlib.suppress(OSError):
        mtime = time.time() - source_data_age_s
        os.utime(state_dir / TABLE_FILE, (mtime, mtime))


def table_age_s(state_dir: Path) -> float | None:
    """Return the wall-clock seconds since the table was saved or confirmed, or None if it is missing."""
    try:
        return max(0.0, time.time() - (state_dir / TABLE_FILE).stat().st_mtime)
    except OSError:
        return None


def renew_cookie_secret(state_dir: Path) -> bool:
    """Create the node's cookie secret, or rotate it daily. The previous secret stays valid.

    Return whether the secret changed. Raises OSError.
    """
    path = state_dir / COOKIE_FILE
    previous_secrets: tuple[bytes, ...] = ()
    try:
        if time.time() - path.stat().st_mtime < _SECRET_AGE_S:
            return False
        previous_secrets = parse_secrets(read_text(path), str(path))[:1]
    except FileNotFoundError, ConfigError, UnicodeDecodeError:
        previous_secrets = ()
    text = "".join(secret.hex() + "\n" for secret in (os.urandom(SECRET_SIZE), *previous_secrets))
    with replacing(path, "cookie.next") as temporary:
        temporary.unlink(missing_ok=True)  # left by a crash
        write_file(temporary, text.encode(), 0o600, fsync=False)
    return True


def load_cookie_secrets(paths: Sequence[Path]) -> CookieSecrets:
    """Load cookie secrets in order. Raises ConfigError, which never quotes a file's content."""
    secrets: list[bytes] = []
    for path in paths:
        try:
            secrets += parse_secrets(read_text(path), str(path))
        except UnicodeDecodeError as error:
            raise ConfigError([f"{path}: isn't text; a cookie secret is 32 hexadecimal digits"]) from error
        except OSError as error:
            raise ConfigError([f"{path}: {error.strerror}; check the path and its permissions"]) from error
    return CookieSecrets(tuple(dict.fromkeys(secrets)))


def load_tsig_keys(paths: Sequence[Path]) -> dict[bytes, TsigKey]:
    """Load TSIG keys, indexed by name. Raises ConfigError, which never quotes a secret."""
    keys: list[TsigKey] = []
    for path in paths:
        try:
            if path.stat().st_mode & 0o007:
                raise ConfigError([f"{path}: is world-readable; run `chmod 0600 {path}`"])
            keys += parse_tsig_keys(read_text(path), str(path))
        except UnicodeDecodeError as error:
            raise ConfigError(
                [f"{path}: isn't text; it must contain the output of `tsig-keygen NAME`"]
            ) from error
        except OSError as error:
            raise ConfigError([f"{path}: {error.strerror}; check the path and its permissions"]) from error
    return keys_by_name(keys)


def uptime_s() -> int:
    """Return the time since the boot, including any time for which the machine was suspended."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME))


def mark_supervised(state_dir: Path, at_uptime_s: int, table_digest: str) -> None:
    """Tell the next supervisor when the previous one, which may have crashed, last ran and what it served."""
    with contextlib.suppress(OSError), replacing(state_dir / SUPERVISED_FILE) as path:
        path.write_text(table_digest)
        os.utime(path, (at_uptime_s, at_uptime_s))


def take_supervised_mark(state_dir: Path) -> tuple[float, str]:
    """Return and remove the time and digest of `mark_supervised`, or 0 and ""."""
    path = state_dir / SUPERVISED_FILE
    with contextlib.suppress(OSError, ValueError):
        mark = path.stat().st_mtime, read_text(path)
        path.unlink()
        return mark
    return 0.0, ""


def socket_path(state_dir: Path, worker_index: int) -> Path:
    return state_dir / f"worker-{worker_index}.sock"


def pid_path(state_dir: Path, worker_index: int) -> Path:
    return state_dir / f"worker-{worker_index}.pid"


def bind_control(state_dir: Path, worker_index: int) -> socket.socket:
    """Listen on a slot's control socket, replacing an existing one. Raises OSError."""
    path = socket_path(state_dir, worker_index)
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with short_socket_path(path) as name:
        listener.bind(name)
    listener.listen(4)
    listener.setblocking(False)
    return listener


def read_worker_pid(state_dir: Path, worker_index: int) -> int:
    """Return the PID in a worker's PID file, or 0."""
    try:
        return int(pid_path(state_dir, worker_index).read_text())
    except OSError, ValueError:
        return 0


def connect_control(state_dir: Path, worker_index: int) -> socket.socket:
    """Open a non-blocking connection to a worker. Raises OSError if it is not listening."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        sock.setblocking(False)
        with short_socket_path(socket_path(state_dir, worker_index)) as name:
            sock.connect(name)
    except OSError:
        sock.close()
        raise
    return sock


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """Yield an equivalent path that fits the 108-byte limit of a Unix socket address."""
    directory_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory_fd}/{path.name}"
    finally:
        os.close(directory_fd)
