# SPDX-License-Identifier: Apache-2.0
"""Runs the source of the previous release, or of this checkout, in the current virtual environment."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.command import Ran, finish

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
SCRIPTS = HERE / "scripts"
FIXTURES = HERE / "fixtures"
COMMITS = {
    "0.1.0": "4edc36f",
    "0.2.0": "3fc537d8",
    "0.3.0": "68dac489",
    "0.4.0": "dfba9bff",
    "0.5.0": "96d9b79e",
    "0.6.0": "23587000",
    "0.7.0": "9f761f4d",
    "0.8.0": "b461dc9bc",
    "0.9.0": "8e2a4f0ca",
}
"""The commit of each release, oldest first."""
PREVIOUS = list(COMMITS)[-1]
"""The only release from which a fleet upgrades."""
DEADLINE_S = 180.0


@dataclass(frozen=True)
class Release:
    """A source tree of gtm."""

    name: str
    root: Path

    @property
    def environment(self) -> dict[str, str]:
        """Variables that make Python and its child processes import this tree."""
        paths = (self.root, self.root / "cluster-agents", HERE / "probe")
        return {
            "PYTHONPATH": os.pathsep.join(map(str, paths)),
            "PYTHONSAFEPATH": "1",  # Otherwise `python -m` prefers the checkout in the working directory.
        }

    async def start(self, *arguments, stderr=subprocess.PIPE, **environment) -> asyncio.subprocess.Process:
        """Start Python with pipes, and without the caller's gtm settings."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("GTM_")}
        return await asyncio.create_subprocess_exec(
            sys.executable,
            *map(str, arguments),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            env=inherited | self.environment | environment,
        )

    async def python(self, *arguments, stdin="", codes=(0,), **environment) -> Ran:
        """Run Python to its end, and check the exit code."""
        ran = await finish(await self.start(*arguments, **environment), stdin=stdin, timeout_s=DEADLINE_S)
        assert ran.code in codes, f"{self.name}: {arguments} exited with {ran.code}:\n{ran.out}{ran.err}"
        return ran

    async def gtm(self, *arguments, **options) -> Ran:
        """Run this release's CLI."""
        return await self.python("-m", "gtm.cli.app", *arguments, **options)


CURRENT = Release("current", ROOT)


def saved_records(state_dir: Path) -> dict[str, str]:
    """Return the encoded records of a node's state file, by key."""
    body = json.loads((state_dir / "world").read_text().partition("\n")[2])
    return body["records"] | body.get("optional_records", {}) | body.get("host_owner_records", {})


def old_release(name: str = PREVIOUS) -> Release:
    """Return a release. The first call extracts it from the git history into `.cache`."""
    target = ROOT / ".cache" / f"release-{COMMITS[name]}"
    if not target.exists():
        _extract(COMMITS[name], target)
    return Release(name, target)


def _extract(commit: str, target: Path) -> None:
    directories = ["gtm", "cluster-agents", "deploy", "docs"]
    command = ["git", "-C", str(ROOT), "archive", commit, *directories]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"needs commit {commit}; run `git fetch --unshallow`: {archive.stderr.decode()}")
    target.parent.mkdir(exist_ok=True)
    staged = Path(tempfile.mkdtemp(dir=target.parent))
    try:
        subprocess.run(["tar", "-x", "-C", str(staged)], input=archive.stdout, check=True)
        staged.rename(target)
    except OSError:
        if not target.exists():  # otherwise another test process extracted it first
            raise
    finally:
        shutil.rmtree(staged, ignore_errors=True)
