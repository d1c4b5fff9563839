# SPDX-License-Identifier: Apache-2.0
"""`gtm.__version__` is the version of both packages, the charts and the images."""

import re
import subprocess

import pytest
from packaging.version import Version

from gtm import __version__
from tests.architecture.tree import ROOT
from tests.reference.versions import semver, versioned_files
from tests.upgrade.release import COMMITS


def stale_files(version: str) -> list[str]:
    return [path for path, text in versioned_files(version).items() if (ROOT / path).read_text() != text]


def test_every_copy_of_the_version_is_current():
    assert stale_files(__version__) == [], "run `make reference`"
    assert len(stale_files("99.0.0")) == 3


@pytest.mark.parametrize(
    ("version", "expected"), [("0.3.0", "0.3.0"), ("0.3.0.dev0", "0.3.0-dev.0"), ("1.0rc2", "1.0.0-rc.2")]
)
def test_the_charts_get_a_semantic_version(version, expected):
    assert semver(version) == expected


def test_the_kind_scripts_tag_images_with_the_version():
    command = ["bash", "-c", "here=multicluster-kind; . $here/fleet.sh; chart_version"]
    assert subprocess.check_output(command, cwd=ROOT, text=True) == f"{__version__}\n"


def test_the_changelog_starts_with_this_version():
    version = Version(__version__)
    headings = [line for line in (ROOT / "CHANGELOG.md").read_text().splitlines() if line.startswith("## ")]
    assert headings[0] == f"## {version.base_version}{' (unreleased)' if version.is_prerelease else ''}"


def test_the_release_notes_start_with_breaking_changes_and_security_fixes():
    """The release workflow publishes the changelog's first section."""
    notes = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    headings = [line for line in notes.splitlines() if line.startswith("### ")]
    assert sorted(headings[:2]) == ["### Breaking changes", "### Security fixes"]


def test_the_upgrade_page_gives_the_commit_of_every_earlier_release():
    page = (ROOT / "docs/operations/upgrade.md").read_text()
    assert dict(re.findall(r"^\| (\d+\.\d+\.\d+) \| `(\w+)` \|", page, re.MULTILINE)) == COMMITS
