# SPDX-License-Identifier: Apache-2.0
"""The tree that the architecture's tests look at. Owns finding and parsing sources; judges nothing."""

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {"gtm": ROOT / "gtm", "gtm_agent": ROOT / "cluster-agents" / "gtm_agent"}
NOT_OURS = {".git", ".venv", ".cache", ".hypothesis", "__pycache__", "build", "dist", "node_modules"}
NOT_OURS |= {".coverage"}  # `make test` leaves it


@dataclass(frozen=True)
class Source:
    """One Python file."""

    path: Path
    module: str = ""

    @cached_property
    def text(self) -> str:
        """The file's text."""
        return self.path.read_text(encoding="utf-8")

    @cached_property
    def tree(self) -> ast.Module:
        """Its syntax tree."""
        return ast.parse(self.text, filename=str(self.path))

    @property
    def name(self) -> str:
        """Its path from the root, for messages."""
        return self.path.relative_to(ROOT).as_posix()


@cache
def modules() -> list[Source]:
    """Every module of both distributions, read once for all tests of this folder."""
    found = []
    for package, folder in PACKAGES.items():
        for path in sorted(folder.rglob("*.py")):
            parts = [package, *path.relative_to(folder).with_suffix("").parts]
            found.append(Source(path, ".".join(part for part in parts if part != "__init__")))
    return found


@cache
def sources_of_tests() -> list[Source]:
    """Every Python file of the tests, likewise."""
    folders = (ROOT / "tests", ROOT / "cluster-agents" / "tests")
    return [Source(path) for folder in folders for path in sorted(folder.rglob("*.py"))]


def text_files() -> Iterator[Path]:
    """Every file of the tree that is text by its name."""
    suffixes = {
        ".py",
        ".md",
        ".toml",
        ".yaml",
        ".yml",
        ".sh",
        ".in",
        ".lock",
        ".json",
        ".html",
        ".js",
        ".service",
        "",
    }
    for path in sorted(ROOT.rglob("*")):
        inside = path.relative_to(ROOT).parts
        if any(part in NOT_OURS or part.endswith("_cache") for part in inside):
            continue
        if path.is_file() and path.suffix in suffixes:
            yield path
