# SPDX-License-Identifier: Apache-2.0
"""MkDocs hook that gives the site the repository's layout, so that relative links work in both.

The manual links to files outside docs/, such as deploy/README.md, which MkDocs does not see by itself.
"""

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[1]
LINK = re.compile(r"\]\(([^)#\s:]+)[)#]")
SECTIONS = {
    "Start": "docs/start",
    "Routing": "docs/routing",
    "DNS": "docs/dns",
    "Gateways": "docs/gateways",
    "Recovery": "docs/recovery",
    "Operations": "docs/operations",
    "Reference": "docs/reference",
    "Decision records": "docs/adr",
}


def site_paths() -> list[str]:
    """Return the README, every page under docs/, and every file that they link to."""
    pending = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    site_files: set[Path] = set()
    while pending:
        path = pending.pop().resolve()
        if path in site_files or not path.is_file():
            continue
        site_files.add(path)
        if path.suffix == ".md":
            pending += [path.parent / link for link in LINK.findall(path.read_text(encoding="utf-8"))]
    ordered = sorted(site_files, key=lambda path: (path.parent, path.name != "README.md", path.name))
    return [path.relative_to(ROOT).as_posix() for path in ordered]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replace the pages with ones rooted at the repository, and list every page in the navigation."""
    paths = site_paths()
    pages = [path for path in paths if path.endswith(".md")]
    sections = {
        title: [page for page in pages if page.startswith(f"{directory}/")]
        for title, directory in SECTIONS.items()
    }
    first = ["README.md", "docs/README.md"]
    listed = set(first).union(*sections.values())
    sections["More"] = [page for page in pages if page not in listed]
    config.nav = [*first, *({title: members} for title, members in sections.items())]
    theme = [file for file in files if file.src_dir != config.docs_dir]
    own = [File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in paths]
    return Files([*theme, *own])
