# SPDX-License-Identifier: Apache-2.0
"""Installs gtm in each supported way, with dependencies from the package registry: `make test-install`.

The routes with git or wheels install the last commit. Arguments select routes by name.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from gtm import __version__
from tests.architecture.tree import ROOT
from tests.install.installation import SYSTEM_PYTHON, Installation, has_older_system_python
from tests.upgrade.release import COMMITS, PREVIOUS


def directory(installation):
    installation.pip_install(".")


def older_python(installation):
    """Follow the README with the system's Python, see it fail, and follow its advice. It needs micromamba."""
    assert has_older_system_python(), "this route needs a system whose Python is older, such as Debian 12"
    readme = (ROOT / "README.md").read_text()
    (first_try,) = re.findall(r"^python3 -m venv .*", readme, re.MULTILINE)
    (advice,) = re.findall(r"```sh\n(micromamba .*?)```", readme, re.DOTALL)

    def run(commands):
        commands = commands.replace("~/gtm-venv", "~/venv").replace("~", str(installation.directory))
        environment = os.environ | {"PATH": f"{SYSTEM_PYTHON.parent}:{os.environ['PATH']}"}
        return subprocess.run(
            ["bash", "-ec", commands], cwd=ROOT, env=environment, capture_output=True, text=True, check=False
        )

    shutil.rmtree(installation.bin.parent)  # `venv` would keep its newer Python
    failed = run(first_try)
    assert failed.returncode, failed.stdout
    assert "gtm needs Python 3.15" in failed.stderr, failed.stderr
    installed = run(advice)
    assert installed.returncode == 0, installed.stderr


def _run_documented(installation, line_start):
    """Run the pip commands in one line of the manual, in a clone of the last commit."""
    clone = installation.directory / "clone"
    if not clone.exists():
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
    lines = (ROOT / "docs/start/vms.md").read_text().splitlines()
    (line,) = [line for line in lines if line.startswith(line_start)]
    pip = shlex.join([sys.executable, "-m", "pip", "--quiet", "--python", str(installation.bin / "python")])
    for arguments in re.findall(r"`pip ([^`]+)`", line):
        environment = os.environ | {"URL": ROOT.as_uri()}
        subprocess.run(["bash", "-c", f"{pip} {arguments}"], cwd=clone, env=environment, check=True)


def wheel(installation):
    _run_documented(installation, "| Wheels")
    installation.run("gtm-agent", "--help")


def git(installation):
    _run_documented(installation, "| A git URL")
    installation.run("gtm-agent", "--help")


def _upgrade(installation, install):
    """Replace the previous release."""
    old = f"git+{ROOT.as_uri()}@{COMMITS[PREVIOUS]}"
    installation.pip_install(old, f"{old}#subdirectory=cluster-agents")
    install(installation)
    packages = sorted(path.stem for path in installation.packages.glob("gtm*.dist-info"))
    assert packages == [f"gtm_cluster_agent-{__version__}", f"gtm_traffic_manager-{__version__}"]


def wheel_upgrade(installation):
    _upgrade(installation, wheel)


def git_upgrade(installation):
    _upgrade(installation, git)


def agent(installation):
    installation.pip_install(".", "./cluster-agents")
    installation.run("gtm-agent", "--help")


def lab(installation):
    installation.pip_install(".[lab]")
    installation.environment["PATH"] += os.pathsep + os.environ["PATH"]  # for etcd
    installation.run("gtm", "examples", "for-lab")
    installation.run("gtm", "lab", "up")
    try:
        scenario = "for-lab/scenarios/drain-a-cluster.yaml"
        installation.run("gtm", "drill", "run", scenario, "--reason", "install test", "--yes")
    finally:
        installation.run("gtm", "lab", "down")


def route53(installation):
    installation.pip_install(".[route53]")
    installation.check_route53()


def main(names):
    routes = {
        route.__name__: route
        for route in (directory, older_python, wheel, git, wheel_upgrade, git_upgrade, agent, lab, route53)
    }
    for name in names or routes:
        with tempfile.TemporaryDirectory() as scratch:
            installation = Installation(Path(scratch))
            routes[name](installation)
            installation.check_imports("gtm")
            installation.check_examples()
            installation.check_up()
        print(f"{name}: passed", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
