# SPDX-License-Identifier: Apache-2.0
"""Reads and writes in a directory that may belong to another user, such as a service's.

Files that root writes stay readable by that user. All access goes through a descriptor, so the user cannot
redirect it with a symlink. Everything here raises OSError.
"""

import errno
import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from gtm.runtime.files.atomic import rename, replacing, sync_to_disk

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY
_MAX_LINK_DEPTH = 16


class Permissions(NamedTuple):
    uid: int
    gid: int
    mode: int


class OwnedDirectory:
    """An open directory."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        status = os.fstat(descriptor)
        self._own = Permissions(status.st_uid, status.st_gid, status.st_mode & 0o777)

    def read(self, name: str) -> bytes:
        """Read a regular file. In another user's directory, root reads only that user's files."""
        with os.fdopen(os.open(name, os.O_RDONLY | os.O_NONBLOCK, dir_fd=self.descriptor), "rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise OSError(f"{name} is not a regular file")
            if os.geteuid() == 0 and self._own.uid not in (0, status.st_uid):
                raise OSError(f"{name} and its directory have different owners; fix this with `chown -R`")
            return file.read()

    def permissions_for(self, name: str, default_mode: int) -> Permissions:
        """Return the permissions of the file's next version. A private file never stays world-readable."""
        default = self._own._replace(mode=default_mode)
        try:
            status = os.stat(name, dir_fd=self.descriptor)
        except OSError:
            return default
        if self._own.uid not in (0, status.st_uid):
            return default
        mode = status.st_mode & 0o777
        is_safe = mode & stat.S_IRUSR and not mode & ~(default_mode | stat.S_IRGRP)
        return Permissions(status.st_uid, status.st_gid, mode if is_safe else default_mode)

    def create(self, name: str, content: bytes, permissions: Permissions) -> None:
        """Write and sync a file that must not exist."""
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=self.descriptor)
        with os.fdopen(descriptor, "wb") as file:
            _set_permissions(descriptor, permissions)
            file.write(content)
            file.flush()
            sync_to_disk(descriptor)

    @contextmanager
    def new_subdirectory(self, name: str) -> Iterator[OwnedDirectory]:
        """Create a subdirectory with this directory's owner, which only that owner can write."""
        os.mkdir(name, 0o700, dir_fd=self.descriptor)
        descriptor = os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=self.descriptor)
        try:
            if os.listdir(descriptor):
                raise OSError(f"another process replaced {name}")
            _set_permissions(descriptor, self._own._replace(mode=self._own.mode & 0o755 | 0o700))
            yield OwnedDirectory(descriptor)
            sync_to_disk(descriptor)
        finally:
            os.close(descriptor)

    def replace(self, content_and_mode_by_name: Mapping[str, tuple[bytes, int]]) -> None:
        """Replace files in order, after all of them are written. Only a new file gets the given mode."""
        with ExitStack() as renames:
            # The stack renames the last entry first.
            for name, (content, mode) in reversed(list(content_and_mode_by_name.items())):
                temporary = renames.enter_context(replacing(Path(name), dir_fd=self.descriptor))
                self.create(temporary.name, content, self.permissions_for(name, mode))

    def link(self, name: str, target: str) -> None:
        """Atomically make `name` a symlink."""
        with replacing(Path(name), dir_fd=self.descriptor) as temporary:
            os.symlink(target, temporary, dir_fd=self.descriptor)

    def rename(self, old: str, new: str) -> None:
        rename(old, new, self.descriptor)

    def link_target(self, name: str) -> str:
        """Return the target of a symlink, or "" for anything else."""
        try:
            return os.readlink(name, dir_fd=self.descriptor)
        except OSError:
            return ""


@contextmanager
def open_directory(path: Path, *, create: bool = False) -> Iterator[OwnedDirectory]:
    """Open a directory. Root follows another user's symlink only to a directory of that user."""
    if os.geteuid() == 0:
        descriptor = _open_as_root(path, None, create=create)
    else:
        if create:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(path, _DIRECTORY)
    try:
        yield OwnedDirectory(descriptor)
    finally:
        os.close(descriptor)


def _open_as_root(path: Path, start: int | None, *, create: bool = False, link_depth: int = 0) -> int:
    if link_depth > _MAX_LINK_DEPTH:
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
    names = path.relative_to(path.anchor).parts
    current = os.open(path.anchor or ".", _DIRECTORY, dir_fd=start)
    for position, name in enumerate(names, 1):
        parent = current
        try:
            if create:
                with suppress(FileExistsError):
                    os.mkdir(name, 0o700 if position == len(names) else 0o777, dir_fd=parent)
            current = _open_child(parent, name, link_depth)
        finally:
            os.close(parent)
    return current


def _open_child(parent: int, name: str, link_depth: int) -> int:
    status = os.lstat(name, dir_fd=parent)
    if not stat.S_ISLNK(status.st_mode):
        return os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    child = _open_as_root(Path(os.readlink(name, dir_fd=parent)), parent, link_depth=link_depth + 1)
    if {status.st_uid, os.fstat(parent).st_uid} - {0, os.fstat(child).st_uid}:
        os.close(child)
        raise OSError(f"{name} is another user's symlink to a directory that this user does not own")
    return child


def _set_permissions(descriptor: int, permissions: Permissions) -> None:
    os.fchmod(descriptor, permissions.mode)
    # Without CAP_CHOWN, as in most containers, the file stays the writer's.
    with suppress(PermissionError):
        os.fchown(descriptor, permissions.uid, permissions.gid)
