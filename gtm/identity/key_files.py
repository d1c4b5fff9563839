# SPDX-License-Identifier: Apache-2.0
"""Versioned directories, locking and permission checks for files that hold private keys."""

import fcntl
import grp
import os
import secrets
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from pathlib import Path

from gtm.model.errors import ConfigError
from gtm.runtime.files.owned_directory import OwnedDirectory, open_directory

DATA = "..data"
DNS_GROUP, GATEWAY_GROUP = "gtm-dns", "gtm-gateway"
"""On VMs, the user `gtm` owns and renews the keys, and shares some of them through these groups."""


def replace_files_atomically(
    directory: Path, content_and_mode_by_name: Mapping[str, tuple[bytes, int]]
) -> None:
    """Atomically replace a set of files in `directory`, given as name: (content, mode). Raises OSError.

    Each name is a symlink through `..data`, which is swapped by a rename. A reader that resolves it first
    with `resolve_data_directory` never sees a mix of versions. One previous version is kept. Existing files
    keep their owner and mode.
    """
    with open_directory(directory) as opened:
        swap_files(opened, content_and_mode_by_name)


def swap_files(directory: OwnedDirectory, content_and_mode_by_name: Mapping[str, tuple[bytes, int]]) -> None:
    """Like `replace_files_atomically`. Locks the directory until it is closed."""
    fcntl.flock(directory.descriptor, fcntl.LOCK_EX)
    new_version, previous_version = _version_name(), directory.link_target(DATA)
    try:
        with directory.new_subdirectory(new_version) as version:
            for name, (content, mode) in content_and_mode_by_name.items():
                version.create(name, content, directory.permissions_for(name, mode))
        if not previous_version:
            with suppress(FileNotFoundError):  # `scp -r` turns the symlink into a directory.
                directory.rename(DATA, _version_name())
        directory.link(DATA, new_version)
    except BaseException:
        shutil.rmtree(new_version, ignore_errors=True, dir_fd=directory.descriptor)
        raise
    for name in content_and_mode_by_name:
        if directory.link_target(name) != f"{DATA}/{name}":
            directory.link(name, f"{DATA}/{name}")
    for name in os.listdir(directory.descriptor):
        if fnmatch(name, "..[0-9]*") and name not in (new_version, previous_version):
            shutil.rmtree(name, ignore_errors=True, dir_fd=directory.descriptor)


def _version_name() -> str:
    return f"..{time.time_ns():020d}.{secrets.token_hex(4)}"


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


def resolve_data_directory(directory: Path, file_names: Sequence[str]) -> Path:
    """Return the directory for a consistent read: the target of `..data` if all files link through it."""
    if all(os.path.dirname(_read_symlink(directory / name)) == DATA for name in file_names):
        return Path(os.path.realpath(directory / DATA))
    return directory


def _read_symlink(path: Path) -> str:
    try:
        return os.readlink(path)
    except OSError:
        return ""


def has_service_group(status: os.stat_result) -> bool:
    """Return whether a file's group is that of the DNS node or of the gateway."""
    try:
        return grp.getgrgid(status.st_gid).gr_name in {DNS_GROUP, GATEWAY_GROUP}
    except KeyError:
        return False


def require_private(path: Path, max_mode: int) -> None:
    """Raise ConfigError unless `path` exists and has no permissions beyond `max_mode`.

    A file owned by another user may be group-readable, because root owns a mounted Kubernetes Secret.
    So may a file that is shared with the DNS node or the gateway.
    """
    try:
        status = path.stat()
    except FileNotFoundError as error:
        raise ConfigError([f"{path}: missing"]) from error
    except OSError as error:
        raise ConfigError([f"{path}: {error.strerror}"]) from error
    may_be_shared = status.st_uid != os.geteuid() or has_service_group(status)
    granted = max_mode | (max_mode & 0o400) >> 3 if may_be_shared else max_mode
    actual = status.st_mode & 0o777
    if actual & ~granted:
        advice = f"run `chmod {max_mode:04o} {path}`, or set `defaultMode: 0440` on the Secret volume"
        raise ConfigError([f"{path}: mode {actual:04o} is too permissive; {advice}"])
