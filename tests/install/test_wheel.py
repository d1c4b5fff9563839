# SPDX-License-Identifier: Apache-2.0
"""The wheel works in a fresh virtual environment. These tests need no package registry.

They link the declared dependencies, and no other package, from the development environment.
"""

import subprocess
import sys
import tomllib
import zipfile
from importlib.metadata import distribution

import pytest
from packaging.requirements import Requirement
from packaging.utils import parse_wheel_filename

from gtm import __version__
from tests.architecture.tree import ROOT
from tests.install.installation import SYSTEM_PYTHON, Installation, has_older_system_python
from tests.support.skips import not_applicable

pytestmark = pytest.mark.integration

READ_ZONE = """
import asyncio, importlib.util, sys
from gtm.manager.outputs.external_dns import open_target
from gtm.model.document import DnsPublication
assert not importlib.util.find_spec("botocore") and not importlib.util.find_spec("cloudflare")
spec = {"zone": "example.com", "owner": "prod", sys.argv[1]: {}}
target = open_target(DnsPublication.model_validate({"metadata": {"name": "hosted"}, "spec": spec}))
asyncio.run(target._provider.read_zone())
"""


def build(source, target, output):
    command = [sys.executable, "-m", "hatchling", "build", "--target", target, "--directory", output]
    subprocess.run(command, cwd=source, check=True)
    (built,) = output.iterdir()
    return built


def unpack(archive, directory):
    directory.mkdir(exist_ok=True)
    subprocess.run(["tar", "-xf", archive, "--strip-components=1"], cwd=directory, check=True)
    return directory


def link_dependencies(declared, packages):
    pending, seen = [(Requirement(line), "") for line in declared], set()
    while pending:
        wanted, extra = pending.pop()
        skipped = wanted.name == "gtm-traffic-manager" or (
            wanted.marker and not wanted.marker.evaluate({"extra": extra})
        )
        if skipped or wanted in seen:
            continue
        seen.add(wanted)
        found = distribution(wanted.name)
        assert found.version in wanted.specifier, wanted
        pending += [(Requirement(line), one) for line in found.requires or () for one in ("", *wanted.extras)]
        for name in {file.parts[0] for file in found.files} - {"..", "__pycache__"}:
            if not (packages / name).exists():
                (packages / name).symlink_to(found.locate_file(name))


def install(directory, project, *wheels):
    installation = Installation(directory)
    installation.pip_install("--no-index", "--no-deps", "--no-compile", *wheels)
    declared = tomllib.loads((project / "pyproject.toml").read_text())["project"]["dependencies"]
    link_dependencies(declared, installation.packages)
    return installation


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """The unpacked source distribution."""
    directory = tmp_path_factory.mktemp("source")
    return unpack(build(ROOT, "sdist", tmp_path_factory.mktemp("sdist")), directory)


@pytest.fixture(scope="module")
def wheel(source, tmp_path_factory):
    return build(source, "wheel", tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def installed(wheel, tmp_path_factory):
    return install(tmp_path_factory.mktemp("installed"), ROOT, wheel)


def test_every_module_imports_without_an_extra(installed):
    installed.check_imports("gtm")


def test_gtm_up_answers_without_an_extra(installed):
    installed.check_up()


def test_the_takeover_tool_for_a_data_directory_runs(installed, tmp_path):
    (tmp_path / "member").mkdir()
    installed.run("python", "-m", "gtm.takeover.data_dir", "set-aside", tmp_path, "lost")
    assert not (tmp_path / "member").exists()


def test_a_missing_extra_is_named(installed):
    for extra in ("route53", "cloudflare"):
        assert f"pip install '.[{extra}]'" in installed.run("python", "-c", READ_ZONE, extra, status=1)


def test_an_older_python_is_told_which_version_gtm_needs(source, tmp_path):
    """pip builds the wheel before it resolves the dependencies, so this error comes first."""
    if not has_older_system_python():
        pytest.skip(not_applicable("the system has no older Python"))
    command = [SYSTEM_PYTHON, "-B", "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path]
    link_dependencies(["hatchling"], tmp_path)
    environment = {"PYTHONPATH": str(tmp_path)}
    built = subprocess.run(command, cwd=source, env=environment, capture_output=True, text=True, check=False)
    assert built.returncode == 1
    assert built.stderr.startswith("gtm needs Python 3.15 or later, but this is Python 3."), built.stderr


def test_one_wheel_fits_every_platform(wheel):
    assert wheel.name.endswith("-py3-none-any.whl")


def test_examples_are_bundled_and_overwrite_nothing(installed):
    installed.check_examples()
    assert "isn't empty" in installed.run("gtm", "examples", "examples", status=2)


def test_the_installer_finds_its_charts_and_crds(installed):
    script = """
from gtm.installer.crds import crd_manifests
from gtm.installer.releases import AGENT, MANAGER
assert len(crd_manifests()) == 2
assert all((release.chart_path / "templates/_helpers.tpl").exists() for release in (AGENT, MANAGER))
"""
    installed.run("python", "-c", script)


def test_wheel_has_every_file_of_the_charts(wheel):
    command = ["find", "-L", "deploy/helm", "deploy/crds", "-type", "f"]
    paths = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    with zipfile.ZipFile(wheel) as archive:
        assert not {f"gtm/share/{path}" for path in paths} - set(archive.namelist())


def test_lab_finds_the_bundled_agent_and_names_a_missing_etcd(installed):
    start_agent = """
import subprocess, sys
from gtm.lab.binaries import agent_environment
subprocess.run([sys.executable, "-m", "gtm_agent.app", "--help"], env=agent_environment(), check=True)
"""
    assert "--config" in installed.run("python", "-c", start_agent)
    assert "apt-get install etcd-server" in installed.run("gtm", "lab", "up", "--dir", "lab", status=2)


def test_agent_needs_only_the_dependencies_of_its_image(source, wheel, tmp_path):
    sdist = build(source / "cluster-agents", "sdist", tmp_path / "sdist")
    agent = build(unpack(sdist, tmp_path / "agent"), "wheel", tmp_path / "wheel")
    assert {str(parse_wheel_filename(built.name)[1]) for built in (wheel, agent)} == {__version__}
    installation = install(tmp_path, ROOT / "cluster-agents", wheel, agent)
    assert not (installation.packages / "numpy").exists()
    installation.check_imports("gtm_agent")
