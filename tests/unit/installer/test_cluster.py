# SPDX-License-Identifier: Apache-2.0
import subprocess
import sys

import pytest

# Like Helm, the child needs SIGTERM to unlock its release. Without the signal, it ends after its parent.
_CHILD = 'trap "touch unlocked; exit" TERM; kill -{} $PPID; while kill -0 $PPID; do sleep 0.1; done'
_COMMAND = """
import asyncio, signal, sys
from gtm.installer.cluster import run_program

signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under nohup.
asyncio.run(run_program(["sh", "-c", sys.argv[1]], "helm upgrade"))
"""


@pytest.mark.parametrize(("signal_name", "exit_code"), [("TERM", 143), ("HUP", 129)])
def test_a_signal_also_stops_the_running_program(tmp_path, signal_name, exit_code):
    command = [sys.executable, "-c", _COMMAND, _CHILD.format(signal_name)]
    process = subprocess.run(command, cwd=tmp_path, check=False, timeout=120)
    assert process.returncode == exit_code
    assert (tmp_path / "unlocked").exists()
