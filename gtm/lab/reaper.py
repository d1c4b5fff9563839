# SPDX-License-Identifier: Apache-2.0
"""The reaper process, which cleans up after the lab's owner exits for any reason.

When the owner's pipe closes, the reaper kills every process that carries the lab's token and removes the
lab's directories. If the reaper dies too, a token file lets a later process clean up. Nothing without the
token is touched.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from gtm.lab.process import kill_lab_processes

_MARKER_FILE = "mark"
_CLEANUP_ATTEMPTS = 5
_PAUSE_S = 0.25


@dataclass(frozen=True, slots=True)
class LabCleanupProcess:
    """The owner's handle on the reaper process. `pipe_fd` stays open until the lab stops."""

    process: subprocess.Popen[bytes]
    pipe_fd: int

    def end(self) -> None:
        """Trigger the cleanup and wait for it to finish."""
        os.close(self.pipe_fd)
        self.process.wait()


def data_dir(lab_id: str) -> Path:
    """Return the directory for the lab's frequently written data, on tmpfs if available."""
    shared_memory = Path("/dev/shm")  # noqa: S108  # etcd on tmpfs where there is one
    base = shared_memory if os.access(shared_memory, os.W_OK) else Path(tempfile.gettempdir())
    return base / f"gtm-lab-{lab_id}"


def start_reaper(lab_id: str, lab_dir: Path) -> LabCleanupProcess:
    """Start the reaper and write the lab's token to its directory."""
    (lab_dir / _MARKER_FILE).write_text(lab_id)
    read_end, write_end = os.pipe()
    os.set_inheritable(write_end, False)
    process = subprocess.Popen(
        [sys.executable, "-m", "gtm.lab.reaper", lab_id, str(lab_dir)],
        stdin=read_end,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    os.close(read_end)
    return LabCleanupProcess(process, write_end)


def clean_up_leftovers(lab_dir: Path) -> bool:
    """Clean up a lab that is still starting or has lost its owner and reaper. Return False if none exists."""
    try:
        lab_id = (lab_dir / _MARKER_FILE).read_text()
    except OSError, UnicodeDecodeError:
        return False
    if not re.fullmatch("[0-9a-f]{16}", lab_id):
        return False
    _clean_up(lab_id, lab_dir)
    return True


def _clean_up(lab_id: str, lab_dir: Path) -> None:
    """Retry for a second: a forking process gets its token late, and a dying one may still write."""
    for _ in range(_CLEANUP_ATTEMPTS):
        kill_lab_processes(lab_id)
        for directory in (lab_dir, data_dir(lab_id)):
            shutil.rmtree(directory, ignore_errors=True)
        time.sleep(_PAUSE_S)


def main() -> None:
    """Run the reaper. The arguments are TOKEN FOLDER, and standard input is the owner's pipe."""
    lab_id, lab_dir = sys.argv[1:]
    os.chdir("/")
    while os.read(0, 4096):
        pass  # only the end of the pipe matters
    _clean_up(lab_id, Path(lab_dir))


if __name__ == "__main__":
    main()
