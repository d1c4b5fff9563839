# SPDX-License-Identifier: Apache-2.0
"""Golden transcripts of the CLI and the API.

Each directory is one state. `records.yaml` holds what agents and witnesses report, by store key, and
`script.txt` lists the steps. `output.txt` is the transcript. A step is one of:

    gtm ARGUMENTS          runs a command
    both gtm ARGUMENTS     runs a command, and again with `-o json`
    METHOD PATH [BODY]     sends a request to the API
    report FILE            stores the records in that file
    wait SECONDS           advances the clock
"""

import subprocess
import sys
from pathlib import Path

STATES = Path(__file__).parent


def state_names():
    return sorted(path.parent.name for path in STATES.glob("*/script.txt"))


def transcript(state):
    """Run the state's script in a new process, because the recorder replaces the clock."""
    command = [sys.executable, "-m", "tests.golden.commands.recorder", state]
    result = subprocess.run(command, cwd=STATES.parents[2], capture_output=True, check=False, timeout=600)
    assert result.returncode == 0, result.stderr.decode()
    return result.stdout.decode()
