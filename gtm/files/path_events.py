# SPDX-License-Identifier: Apache-2.0
"""Reports with inotify(7) that a path may lead to other content: after a write, rename or symlink swap."""

import ctypes
import os
import weakref
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from gtm.files.changes import file_system_type

_IN_MODIFY, _IN_ATTRIB, _IN_MOVE_SELF, _IN_DONT_FOLLOW = 0x2, 0x4, 0x800, 0x2000000
_FILE_EVENTS = _IN_MODIFY | _IN_ATTRIB | _IN_MOVE_SELF | _IN_DONT_FOLLOW
"""Deleting or replacing a file changes its link count, which is an attribute."""
_LOCAL_FILE_SYSTEMS = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay", ""}
"""Only this kernel changes these. A btrfs subvolume or overlay layer has no mount, and so an empty type."""
_MAX_SYMLINKS = 40


class PathEvents:
    """After `watch` has returned True, `descriptor` becomes readable at the next change."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._libc = ctypes.CDLL(None)
        self._watches: set[int] = set()
        self.descriptor: int = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self.descriptor >= 0:
            weakref.finalize(self, os.close, self.descriptor)

    def watch(self) -> bool:
        """Discard earlier events and watch the path. Return False if the caller must poll instead. Blocks."""
        while self._watches:
            self._libc.inotify_rm_watch(self.descriptor, self._watches.pop())
        with suppress(OSError):
            while os.read(self.descriptor, 4096):
                pass
        try:
            is_watched = self._path.exists() and all(map(self._add_watch, _components(self._path.absolute())))
        except OSError:
            return False
        return is_watched and file_system_type(self._path) in _LOCAL_FILE_SYSTEMS

    def _add_watch(self, path: Path) -> bool:
        events = _IN_MOVE_SELF if path.is_dir() and not path.is_symlink() else _FILE_EVENTS
        watch: int = self._libc.inotify_add_watch(self.descriptor, os.fsencode(path), events)
        self._watches.add(watch)
        return watch >= 0


def _components(path: Path, depth: int = 0) -> Iterator[Path]:
    """Yield each directory, symlink and file that the lookup of `path` passes."""
    for component in (*reversed(path.parents), path):
        yield component
        if component.is_symlink() and depth < _MAX_SYMLINKS:
            yield from _components(Path(os.path.realpath(component.parent), component.readlink()), depth + 1)
