# SPDX-License-Identifier: Apache-2.0
"""Finds and retires the workers that use a pool's state directory, but belong to another supervisor.

Those may run another release, so this relies only on their command line and on signals.
"""

import asyncio
import os
import signal
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from gtm.dns.ipc.retirement import RETIRE_GRACE_S, RETIRE_SIGNAL

_SET_ASIDE = "previous-"


def retire_other_workers(state_dir: Path, own_pids: Collection[int]) -> list[int]:
    """Make every other worker stop listening, finish its connections and exit. Return their PIDs."""
    pids = (int(process.name) for process in Path("/proc").glob("[0-9]*"))
    return _signal_workers(state_dir, (pid for pid in pids if pid not in own_pids), RETIRE_SIGNAL)


async def kill_after_grace(state_dir: Path, retired_pids: Collection[int]) -> None:
    """Kill the retired workers that are frozen, because their sockets would swallow queries."""
    await asyncio.sleep(2 * RETIRE_GRACE_S)
    _signal_workers(state_dir, retired_pids, signal.SIGKILL)


def set_workers_aside(state_dir: Path) -> None:
    """Rename the files of the running workers, so that the next supervisor starts its own beside them."""
    remove_set_aside_files(state_dir)
    for path in list(state_dir.glob("worker-*")):
        path.rename(path.with_name(_SET_ASIDE + path.name))


def take_workers_back(state_dir: Path, own_pids: Collection[int]) -> None:
    """Undo `set_workers_aside`, and retire the workers that another supervisor has started since."""
    retire_other_workers(state_dir, own_pids)
    for path in list(state_dir.glob(f"{_SET_ASIDE}worker-*")):
        path.replace(path.with_name(path.name.removeprefix(_SET_ASIDE)))


def remove_set_aside_files(state_dir: Path) -> None:
    for path in list(state_dir.glob(f"{_SET_ASIDE}worker-*")):
        path.unlink(missing_ok=True)


def _signal_workers(state_dir: Path, pids: Iterable[int], signal_number: int) -> list[int]:
    arguments = [b"-m", b"gtm.dns.worker", b"--state-dir", os.fsencode(state_dir)]
    signalled = []
    for pid in pids:
        with suppress(OSError):  # it has ended, or belongs to another user
            process = Path(f"/proc/{pid}")
            is_worker = (process / "cmdline").read_bytes().split(b"\0")[1:5] == arguments
            if is_worker and _has_same_directory(process, state_dir):
                os.kill(pid, signal_number)
                signalled.append(pid)
    return signalled


def _has_same_directory(process: Path, directory: Path) -> bool:
    """In a container, the same path is another directory. Raises OSError."""
    try:
        return directory.samefile(
            process / (f"root{directory}" if directory.is_absolute() else f"cwd/{directory}")
        )
    except PermissionError:  # it has more capabilities than this process
        return process.stat().st_uid == os.geteuid()
