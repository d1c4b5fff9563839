# SPDX-License-Identifier: Apache-2.0
"""tests/kind/run.sh reports missing tools and leftover containers before it starts a stage."""

import shutil
import subprocess

import pytest

from tests.architecture.tree import ROOT

TOOLS = {"curl", "dig", "git", "go", "gtm", "helm", "jq", "kind", "kubectl", "openssl", "python", "tar"}
DOCKER = """\
case "$*" in
    *name=^gtm-balancer-*) echo gtm-balancer-eu ;;
    ps*) echo gtm-eu-control-plane gtm-balancer-eu ;;
esac
"""


def errors(directory, stage, missing=()):
    """Run a copy of the script, without any stages beside it, on a PATH that has only fake tools."""
    for name in {*TOOLS, "docker"}.difference(missing):
        (directory / name).write_text(f"#!/bin/sh\n{DOCKER if name == 'docker' else ''}")
        (directory / name).chmod(0o755)
    (directory / "dirname").symlink_to(shutil.which("dirname"))
    command = [shutil.which("bash"), shutil.copy(ROOT / "tests/kind/run.sh", directory), stage]
    environment = {"PATH": str(directory), "HOME": str(directory)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    return done.stderr


@pytest.mark.parametrize(("stage", "named"), [("up", "kind dig jq"), ("conformance", "kind dig jq go")])
def test_all_missing_tools_are_named_at_once(tmp_path, stage, named):
    assert errors(tmp_path, stage, {"dig", "go", "jq", "kind"}).endswith(f"not on the PATH: {named}\n")


def test_the_advice_also_removes_the_load_balancers(tmp_path):
    advice = errors(tmp_path, "up").splitlines()[1:]
    assert advice == ["  multicluster-kind/down.sh", "  docker rm --force gtm-balancer-eu"]
