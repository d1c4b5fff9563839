# SPDX-License-Identifier: Apache-2.0
"""Skews a process's wall clock with libfaketime.

The monotonic clock, which timers and timeouts use, is not affected.
"""

from collections.abc import Mapping
from pathlib import Path

_LIBRARY = "faketime/libfaketime.so.1"
_SHARED_MEMORY_DIR = Path("/dev") / "shm"


def clock_skew_unsupported_reason() -> str:
    """Return the reason why this machine cannot skew clocks, or an empty string."""
    return "" if _library() else "libfaketime isn't installed (Debian: apt-get install faketime)"


def clock_environment(ahead_s: float) -> Mapping[str, str]:
    """Return the environment that sets the clock of a process and its children ahead."""
    return {"LD_PRELOAD": str(_library()), "FAKETIME": f"+{ahead_s:g}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def remove_faketime_leftovers(shared_memory_dir: Path = _SHARED_MEMORY_DIR) -> None:
    """Remove the shared memory that libfaketime leaves behind when a process is killed."""
    for leftover in (
        *shared_memory_dir.glob("faketime_shm_*"),
        *shared_memory_dir.glob("sem.faketime_sem_*"),
    ):
        if not Path("/proc", leftover.name.rpartition("_")[2]).exists():
            leftover.unlink(missing_ok=True)


def _library() -> Path | None:
    return next(
        (path for base in ("/usr/lib", "/usr/lib64") for path in Path(base).glob(f"*/{_LIBRARY}")), None
    )
