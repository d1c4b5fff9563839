# SPDX-License-Identifier: Apache-2.0
"""Lets a child process dump core, and keeps the core file when the process crashes.

A core file holds the process's keys, so it goes to a private directory of its own and never among the logs.
"""

import resource
import shutil
import signal
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

_MAX_CORE_BYTES = 4 << 30
_CORE_PATTERN = Path("/proc/sys/kernel/core_pattern")
_CORE_SIGNALS = {
    signal.SIGABRT,
    signal.SIGBUS,
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGQUIT,
    signal.SIGSEGV,
    signal.SIGSYS,
    signal.SIGTRAP,
    signal.SIGXCPU,
    signal.SIGXFSZ,
}


def allow_core(pid: int) -> None:
    """Raise the process's core size limit as far as its hard limit allows."""
    with suppress(OSError):  # It has ended already, or needs `with_core_dumps_enabled`.
        resource.prlimit(pid, resource.RLIMIT_CORE, _core_limits())


def with_core_dumps_enabled(command: Sequence[str]) -> tuple[str, ...]:
    """Return a command that raises its own core size limit first.

    Once a process has changed its group, its parent needs CAP_SYS_RESOURCE for that, which containers lack.
    """
    soft, _ = _core_limits()
    return ("prlimit", f"--core={soft}:", "--", *command)


def _core_limits() -> tuple[int, int]:
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    soft = _MAX_CORE_BYTES if hard == resource.RLIM_INFINITY else min(hard, _MAX_CORE_BYTES)
    return soft, hard


def keep_core(returncode: int, working_directory: Path) -> str:
    """Move a crashed process's core file to a directory that outlives the lab, and say where it is.

    Return an empty string if the process did not end by a signal that dumps core.
    """
    if -returncode not in _CORE_SIGNALS:
        return ""
    try:
        for core in working_directory.glob("core*"):
            return f"its core file is {shutil.move(core, tempfile.mkdtemp(prefix='gtm-core-'))}"
        pattern = _CORE_PATTERN.read_text().strip()
    except OSError as error:
        return f"its core file could not be kept: {error}"
    if pattern.startswith("core"):
        return "it left no core file; check `ulimit -Hc`"
    return f"its core file went to kernel.core_pattern, which is {pattern}"
