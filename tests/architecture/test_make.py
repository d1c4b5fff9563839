# SPDX-License-Identifier: Apache-2.0
"""Checks of setup and CI: hashed packages, one dependency list, and make targets that exist."""

import re
import subprocess
import tomllib

import pytest

from tests.architecture.tree import ROOT


def normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", re.split(r"[\s<>=!~;\[]", name, maxsplit=1)[0]).lower()


def test_every_locked_package_has_a_hash() -> None:
    for lock in ("requirements.lock", "etcd.lock", "older-envoy.lock", "envoy-1.37.lock"):
        entries = re.split(r"\n(?=\S)", (ROOT / ".ci" / lock).read_text().strip())
        assert entries
        assert all("--hash=sha256:" in entry for entry in entries)


@pytest.mark.parametrize(
    "path", [".ci/setup", "deploy/docker/agent.Dockerfile", "deploy/docker/manager.Dockerfile"]
)
def test_locks_are_installed_without_resolving_and_then_checked(path):
    """pip 23.2 resolves a requirement with an extra again, and then finds a release that has no hash."""
    text = (ROOT / path).read_text()
    installs = [line for line in text.splitlines() if "pip install" in line and "--require-hashes" in line]
    assert installs
    assert [line for line in installs if "--no-deps" not in line] == []
    assert "pip check" in text


def test_every_dependency_is_locked() -> None:
    locked = {
        normal(line)
        for line in (ROOT / ".ci" / "requirements.lock").read_text().splitlines()
        if line[:1].isalnum()
    }
    asked = {
        normal(line) for line in (ROOT / ".ci" / "requirements.in").read_text().splitlines() if line.strip()
    }
    assert asked <= locked
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = [
        *project["dependencies"],
        *(name for extra in project["optional-dependencies"].values() for name in extra),
    ]
    assert {normal(name) for name in needed} <= asked


def test_agent_requires_the_same_versions_as_the_manager() -> None:
    manager, agent = (
        set(tomllib.loads((ROOT / directory / "pyproject.toml").read_text())["project"]["dependencies"])
        for directory in (".", "cluster-agents")
    )
    assert {normal(name) for name in agent - manager} == {"gtm-traffic-manager"}


def test_help_lists_every_target() -> None:
    text = (ROOT / "Makefile").read_text()
    phony = set(re.findall(r"^\.PHONY: (.*)$", text, re.MULTILINE)[0].split())
    shown = subprocess.run(
        ["make", "help"], capture_output=True, text=True, cwd=ROOT, timeout=20, check=True
    ).stdout
    assert {line.split()[0] for line in shown.splitlines() if line.startswith("  ")} == phony


def test_scripts_are_executable_and_strict() -> None:
    for name in ("run", "setup", "test", "etcd-versions", "release", "publish"):
        path = ROOT / ".ci" / name
        assert path.stat().st_mode & 0o111
        assert "set -euo pipefail" in path.read_text()
