# SPDX-License-Identifier: Apache-2.0
import subprocess
import sys

# Like Helm, the child needs SIGTERM to unlock its release. Without the signal, it ends after its parent.
_CHILD = 'trap "touch unlocked; exit" TERM; kill $PPID; while kill -0 $PPID; do sleep 0.1; done'
_COMMAND = """
import asyncio, sys
from gtm.installer.cluster import run_program

asyncio.run(run_program(["sh", "-c", sys.argv[1]], "helm upgrade"))
"""


def test_sigterm_also_stops_the_running_program(tmp_path):
    process = subprocess.run([sys.executable, "-c", _COMMAND, _CHILD], cwd=tmp_path, check=False, timeout=120)
    assert process.returncode == 143
    assert (tmp_path / "unlocked").exists()
