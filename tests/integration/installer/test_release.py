# SPDX-License-Identifier: Apache-2.0
"""The parts of `make release` that need no Docker. The kind stage `release` tests the images."""

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import yaml

from gtm import __version__
from tests.architecture.tree import ROOT
from tests.support.kubernetes import needs, tool

pytestmark = [pytest.mark.integration, pytest.mark.kubernetes, needs("helm")]

REGISTRY = "registry.test:5000/team"
PRINT_FLEET_FILE = """
from gtm.installer.releases import MANAGER
from gtm.installer.starter_file import format_fleet_file
print(format_fleet_file("gtm.test", "", []))
print("chart_image:", MANAGER.with_defaults({})["image"]["repository"])
"""


def release(directory, **settings):
    environment = os.environ | {
        "PATH": f"{Path(tool('helm')).parent}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{directory}/missing",
        "REGISTRY": REGISTRY,
        "ARCHITECTURES": "",
    }
    command = [ROOT / ".ci/release", directory]
    return subprocess.run(command, env=environment | settings, capture_output=True, text=True, check=False)


def test_a_release_knows_its_images_and_reports_omissions(tmp_path):
    result = release(tmp_path)
    assert result.returncode == 0, result.stderr
    assert "left out: the images and SBOMs for arm64" in result.stderr
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path, text=True)
    assert checked.count(": OK") == 6
    assert "is not empty" in release(tmp_path).stderr

    for name in ("gtm-manager", "gtm-cluster-agent"):
        (chart,) = tmp_path.glob(f"{name}-*.tgz")
        values = yaml.safe_load(subprocess.check_output([tool("helm"), "show", "values", chart]))
        assert values["image"]["repository"] == f"{REGISTRY}/{name}"

    with zipfile.ZipFile(tmp_path / f"gtm_traffic_manager-{__version__}-py3-none-any.whl") as wheel:
        wheel.extractall(tmp_path)
    fleet = yaml.safe_load(subprocess.check_output([sys.executable, "-c", PRINT_FLEET_FILE], cwd=tmp_path))
    assert fleet["images"]["manager"] == fleet["chart_image"] == f"{REGISTRY}/gtm-manager"
    assert fleet["images"]["agent"] == f"{REGISTRY}/gtm-cluster-agent"


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"REGISTRY": "ghcr.io/Owner"}, "in lower case"),
        ({"ARCHITECTURES": "x86"}, "not amd64 or arm64"),
        ({"ARCHITECTURES": "arm64"}, "cannot build arm64: Docker is not responding"),
    ],
)
def test_an_impossible_release_writes_nothing(tmp_path, settings, message):
    result = release(tmp_path, **settings)
    assert result.returncode == 1
    assert message in result.stderr
    assert not list(tmp_path.iterdir())
