# SPDX-License-Identifier: Apache-2.0
"""The commands of the install guide work as written."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT
from tests.support.envoy import get_envoy_path

GUIDE = (ROOT / "docs/start/by-hand.md").read_text(encoding="utf-8")
INSTALL, *STEPS = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
(EXPECTED,) = re.findall(r"```text\n(.*?)```", GUIDE, re.DOTALL)


def test_pip_installs_directories_of_the_checkout():
    """pip looks up a bare name in the package registry, even if a directory has that name."""
    (arguments,) = re.findall(r"^pip install (.*)", INSTALL, re.MULTILINE)
    for target in shlex.split(arguments):
        assert target.startswith(".")
        assert (ROOT / target.partition("[")[0] / "pyproject.toml").is_file()


@pytest.mark.faults
@pytest.mark.timeout(330)
def test_the_guide_ends_with_a_response_and_a_dns_answer(tmp_path):
    """Runs every step after `pip install`, in a loopback subnet that concurrent runs do not share."""
    subnet = f"127.{100 + os.getpid() // 256 % 100}.{os.getpid() % 256}."
    programs = [str(Path(get_envoy_path()).parent), str(Path(sys.executable).parent), os.environ["PATH"]]
    environment = {"PATH": os.pathsep.join(programs), "HOME": str(tmp_path)}
    script = "trap 'kill $(jobs -p) || true; wait' EXIT\n" + "".join(STEPS).replace("127.0.100.", subnet)
    output, trace = tmp_path / "output.log", tmp_path / "trace.log"
    with output.open("w") as stdout, trace.open("w") as stderr:
        shell = subprocess.Popen(
            ["bash", "-exc", script],
            cwd=tmp_path,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )
    try:
        shell.wait(timeout=240)
    except subprocess.TimeoutExpired:
        shell.terminate()
        shell.wait(timeout=60)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    logs = "\n".join(f"== {log.name}\n{log.read_text()[-1500:]}" for log in tmp_path.rglob("*.log"))
    assert shell.returncode == 0, logs
    assert output.read_text().endswith(EXPECTED.replace("127.0.100.", subnet)), logs
