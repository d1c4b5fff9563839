# SPDX-License-Identifier: Apache-2.0
"""Atomic replacement, locking and permission checks for files that hold private keys."""

import fcntl
import os
import secrets
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from gtm.model.errors import ConfigError

DATA = "..data"


def replace_file(path: Path, content: bytes, mode: int) -> None:
    """Atomically replace `path` with a synced file of this mode. Raises OSError."""
    replace_files([(path, content, mode)])


def replace_files(files: Sequence[tuple[Path, bytes, int]]) -> None:
    """Replace several files, given as (path, content, mode), in order.

    All files are written and synced before the first rename, so readers see a mix of versions for only
    microseconds. Raises OSError, and leaves no temporary file behind.
    """
    temporary_paths: list[Path] = []
    try:
        for path, content, mode in files:
            temporary_paths.append(path.with_name(f".{path.name}.{secrets.token_hex(4)}"))
            _write_new(temporary_paths[-1], content, mode)
        for temporary, (path, _, _) in zip(temporary_paths, files, strict=True):
            temporary.replace(path)
    finally:
        for temporary in temporary_paths:
            temporary.unlink(missing_ok=True)


def replace_files_atomically(directory: Path, files: Mapping[str, tuple[bytes, int]]) -> None:
    """Atomically replace a set of files in `directory`, given as name: (content, mode). Raises OSError.

    Each name is a symlink through `..data`, which is swapped by a rename. A reader that resolves it first
    with `resolve_data_directory` never sees a mix of versions. One previous version is kept.
    """
    new_version = directory / f"..{time.time_ns():020d}.{secrets.token_hex(4)}"
    new_version.mkdir(mode=0o700)
    try:
        for name, (content, mode) in files.items():
            _write_new(new_version / name, content, mode)
        previous_version = os.path.realpath(directory / DATA)
        _relink(directory / DATA, new_version.name)
    except BaseException:
        shutil.rmtree(new_version, ignore_errors=True)
        raise
    for name in files:
        if not (directory / name).is_symlink():
            _relink(directory / name, f"{DATA}/{name}")
    for old in directory.glob("..[0-9]*"):
        if old != new_version and str(old) != previous_version and os.path.realpath(old) != previous_version:
            shutil.rmtree(old, ignore_errors=True)


@contextmanager
def lock_directory(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on the directory. Raises ConfigError if it cannot be opened."""
    try:
        descriptor = os.open(directory, os.O_RDONLY)
    except OSError as error:
        raise ConfigError([f"{directory}: {error.strerror}"]) from error
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def file_change_stamp(path: Path) -> tuple[int, int, int]:
    """Return the file's mtime, inode and size for change detection, or zeros if it is missing."""
    try:
        status = os.stat(path)
    except OSError:
        return (0, 0, 0)
    return (status.st_mtime_ns, status.st_ino, status.st_size)


def resolve_data_directory(directory: Path, file_names: Sequence[str]) -> Path:
    """Return the directory for a consistent read: the target of `..data` if all files link through it."""
    if all(os.path.dirname(_target(directory / name)) == DATA for name in file_names):
        return Path(os.path.realpath(directory / DATA))
    return directory


def _target(path: Path) -> str:
    try:
        return os.readlink(path)
    except OSError:
        return ""


def _relink(path: Path, target: str) -> None:
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    temporary.symlink_to(target)
    try:
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def _write_new(path: Path, content: bytes, mode: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def require_private(path: Path, max_mode: int) -> None:
    """Raise ConfigError unless `path` exists and has no permissions beyond `max_mode`.

    A file owned by another user may be group-readable, because root owns a mounted Kubernetes Secret.
    """
    try:
        status = path.stat()
    except FileNotFoundError as error:
        raise ConfigError([f"{path}: missing"]) from error
    except OSError as error:
        raise ConfigError([f"{path}: {error.strerror}"]) from error
    granted = max_mode if status.st_uid == os.geteuid() else max_mode | (max_mode & 0o400) >> 3
    actual = status.st_mode & 0o777
    if actual & ~granted:
        advice = f"run `chmod {max_mode:04o} {path}`, or set `defaultMode: 0440` on the Secret volume"
        raise ConfigError([f"{path}: mode {actual:04o} is too permissive; {advice}"])
