# SPDX-License-Identifier: Apache-2.0
"""The ways in which servers read a path, a host and a header."""

import re
from itertools import product

from tests.access.model import Pairs


def plain_host(authority: str) -> str:
    return authority.partition(":")[0].removesuffix(".").lower()


def is_ordinary_authority(authority: str) -> bool:
    """Whether the authority is a name without a final dot, and at most a numeric port."""
    return bool(re.fullmatch(r"[^:]*[^:.](:[0-9]+)?", authority))


def header_readings(headers: Pairs, name: str) -> frozenset[str]:
    """Return each value that a server can see in this header. An empty value is a missing header."""
    values = [value for each, value in headers if each.lower().replace("_", "-") == name]
    parts = {part.strip() for value in values for part in value.split(",")}
    # A server that tells underscores from hyphens sees only these, and Istio joins them with commas.
    exact = [value for each, value in headers if each.lower() == name]
    return frozenset({*values, *parts, ",".join(exact)})


def lenient_spellings(path: str) -> set[str]:
    """Return the path as servers read it that ignore letter case, with and without a trailing slash."""
    return {path.lower(), path.lower().removesuffix("/") or "/"}


def mixed_readings(path: str) -> set[str]:
    """Return the readings in which only some of the escaped slashes are decoded."""
    pieces = re.split("(%2f|%5c)", path, flags=re.IGNORECASE)
    choices = [(piece, "/") if index % 2 else (piece,) for index, piece in enumerate(pieces)]
    return {re.sub("/+", "/", "".join(each)) for each in product(*choices)}


def normalize_path(target: str) -> str:
    """Istio's default normalization, BASE, which decodes letters and resolves backslashes and dots.

    Since its fix for CVE-2026-73551, Envoy also resolves a dot segment that has parameters.
    """
    path, mark, query = target.partition("?")
    path = re.sub(r"(?<=/)(\.\.?);[^/]*", r"\1", path)
    return _resolve_dots(_decode_letters(path).replace("\\", "/")) + mark + query


def path_readings(path: str) -> frozenset[str]:
    """Return every path that a server can take this path for, by any steps in any order."""
    steps = (
        _resolve_dots,
        lambda text: re.sub("%2f", "/", text, flags=re.IGNORECASE),
        lambda text: re.sub("%5c", "/", text, flags=re.IGNORECASE),
        lambda text: re.sub("/+", "/", text),
        lambda text: re.sub(";[^/]*", "", text),
    )
    found = {path}
    for _ in steps:
        found |= {step(each) for each in found for step in steps}
    return frozenset(found)


def _decode_letters(path: str) -> str:
    return re.sub("%([46][1-9a-f]|[57][0-9a])", lambda m: chr(int(m[1], 16)), path, flags=re.IGNORECASE)


def _resolve_dots(path: str) -> str:
    """RFC 3986, 5.2.4."""
    kept: list[str] = []
    segments = [re.sub("%2e", ".", each, flags=re.IGNORECASE) for each in path.split("/")[1:]]
    for segment in segments:
        if segment == "..":
            kept = kept[:-1]
        elif segment != ".":
            kept.append(segment)
    if segments and segments[-1] in {".", ".."}:
        kept.append("")
    return "".join(f"/{segment}" for segment in kept)


def has_dot_segment(path: str) -> bool:
    return _resolve_dots(path) != path
