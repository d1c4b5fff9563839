# SPDX-License-Identifier: Apache-2.0
"""Replaces files atomically, so that a reader sees either the old or the new version."""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path


@contextmanager
def replacing(path: Path, temporary_name: str = "", *, dir_fd: int | None = None) -> Iterator[Path]:
    """Yield a temporary path for the block to create, and rename it to `path` if the block succeeds.

    A symlink at `path` is replaced, not followed. A sole writer should pass a fixed `temporary_name`, so that
    crashes leave at most one file behind. Raises OSError, and removes the temporary file. With `dir_fd`,
    both paths are relative to that open directory.
    """
    temporary = path.with_name(temporary_name or f".{path.name}.{os.urandom(4).hex()}")
    try:
        yield temporary
        rename(temporary, path, dir_fd)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary, dir_fd=dir_fd)
        raise


def rename(old: Path | str, new: Path | str, dir_fd: int | None = None) -> None:
    """Rename atomically, relative to the open directory `dir_fd` if there is one. Raises OSError."""
    os.replace(old, new, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)


def replace_file(path: Path, content: bytes, mode: int) -> None:
    """Atomically replace `path` with a synced file of this mode. Raises OSError."""
    replace_files([(path, content, mode)])


def replace_files(path_content_mode_triples: Sequence[tuple[Path, bytes, int]]) -> None:
    """Replace several files, given as (path, content, mode), in order.

    All files are written and synced before the first rename, so readers see a mix of versions for only
    microseconds. Raises OSError, and leaves no temporary file behind.
    """
    with ExitStack() as renames:
        # The stack renames the last entry first.
        for path, content, mode in reversed(path_content_mode_triples):
            write_file(renames.enter_context(replacing(path)), content, mode)


def write_file(path: Path, content: bytes, mode: int | None = None, *, fsync: bool = True) -> None:
    """Write a file that no reader uses yet. Raises OSError.

    With a `mode`, the file must not exist, and it gets exactly that mode whatever the umask is.
    Without one, only the owner can read a new file.
    """
    flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if mode is None else os.O_EXCL)
    with os.fdopen(os.open(path, flags, 0o600 if mode is None else mode), "wb") as file:
        if mode is not None:
            os.fchmod(file.fileno(), mode)
        file.write(content)
        if fsync:
            file.flush()
            os.fsync(file.fileno())


def sync_to_disk(path: Path | int) -> None:
    """Fsync a file, or a directory so that a power loss cannot undo a rename in it. Raises OSError.

    As in `os.stat`, the path may be an open descriptor.
    """
    descriptor = os.dup(path) if isinstance(path, int) else os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
