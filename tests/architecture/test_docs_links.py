# SPDX-License-Identifier: Apache-2.0
"""The links in incidents, help texts, alert rules and charts lead to pages and headings of the manual."""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.architecture.tree import NOT_OURS, ROOT

LINK = re.compile(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?")
CODE_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)


@cache
def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub gives the page's headings, and its explicit anchors."""
    text = CODE_BLOCK.sub("", page.read_text(encoding="utf-8"))
    headings = re.findall(r"^#+ (.+)", text, re.MULTILINE)
    explicit = re.findall(r'<a id="([^"]+)"', text)
    return {*explicit, *(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)}


def links(directory: str) -> Iterator[tuple[str, str, str]]:
    """Yield the file, page and anchor of each link in a directory."""
    for path in (ROOT / directory).rglob("*"):
        name = path.relative_to(ROOT)
        if path.is_file() and NOT_OURS.isdisjoint(name.parts):
            text = path.read_text(encoding="utf-8", errors="replace")
            yield from ((name.as_posix(), page, anchor) for page, anchor in LINK.findall(text))


def exists(page: Path, anchor: str) -> bool:
    return page.is_file() and (not anchor or anchor in anchors(page))


@pytest.mark.parametrize("directory", ["gtm", "cluster-agents", "deploy"])
def test_links_to_the_manual_lead_to_a_page_and_heading(directory: str) -> None:
    found = set(links(directory))
    assert found
    assert [(name, page, anchor) for name, page, anchor in found if not exists(ROOT / page, anchor)] == []


def test_a_missing_page_or_heading_is_found(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# Run `gtm up`\n\n```sh\n# comment\n```\n", encoding="utf-8")
    assert exists(page, "run-gtm-up")
    assert not exists(page, "comment")
    assert not exists(tmp_path / "other.md", "")
