# SPDX-License-Identifier: Apache-2.0
"""Keeps the files in a process's state directory readable only by their owner.

The directory's own mode is left as it is: a Kubernetes volume belongs to root, and a user may keep other
files there, such as a socket that Envoy connects to.
"""

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import TextIO

_ONCE_READABLE = (
    "world",
    "world.new",
    "world.corrupt",
    "world.lock",
    "lineage",
    "lineage.new",
    "demand.db",
    "demand.db-*",
    "demand.corrupt",
    "state.db",
    "state.db-*",
    "notified-*.json",
    "notified-*.new",
    "local-checks.*",
    "last-results.*",
    "site-nodes.*",
    "geoip.bin",
    ".geoip.bin.*",
    "table.bin",
    "table.next",
    "lock",
    "dns.port",
    "api.port",
)
"""The files whose mode depended on the umask up to 0.9.0. All later files are private from the start."""


def restrict_saved_files(state_dir: Path) -> None:
    """Take the group's and others' permissions from the state that an earlier release left.

    A file that cannot be changed, for example on a read-only disk, must not keep the process from serving.
    """
    for pattern in _ONCE_READABLE:
        for path in state_dir.glob(pattern):
            with suppress(OSError):
                mode = path.lstat().st_mode
                if stat.S_ISREG(mode) and mode & 0o077:
                    path.chmod(mode & 0o700, follow_symlinks=False)


def open_lock_file(path: Path) -> TextIO:
    """Open or create a private file to lock, because any reader could take the lock. Raises OSError."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w")
