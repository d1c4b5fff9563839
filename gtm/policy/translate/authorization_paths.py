# SPDX-License-Identifier: Apache-2.0
"""Translates the paths of an AuthorizationPolicy into conditions that hold for every spelling. Pure.

Gateways forward doubled slashes and escapes unchanged. A server may decode them, treat a backslash as a
slash, merge slashes, and then resolve dot segments. The invariant is that a request is admitted only if each
of these readings is admitted. A path that restricts therefore matches if any reading might match, and a path
that admits matches only if all readings do.
"""

import re
from collections.abc import Sequence
from string import hexdigits

from gtm.model.security import (
    AccessCondition,
    AttributeMatch,
    Not,
    RequestAttribute,
    all_of_conditions,
    any_of_conditions,
)
from gtm.policy.translate.authorization_matchers import match_string

PATH_HEADER = ":path"
_EVERY_PATH = frozenset({"*", "/*", "/{**}"})
_SEGMENT, _ANYTHING = "{*}", "{**}"

_ANY_TEXT = "[^?#]*"
_SLASH = r"(?:[/\\]|%2[fF]|%5[cC])"
_SEGMENT_CHARACTER = r"(?:[^/\\?#%]|%(?i:[01346-9a-f][0-9a-f]|2[0-9a-e]|5[0-9abd-f]))"
"""A character or an escape that no server reads as a slash."""
_HAS_DOT_SEGMENT = AttributeMatch(
    RequestAttribute.PATH,
    "regex",
    rf"{_ANY_TEXT}{_SLASH}(?:\.|%2[eE]){{1,2}}(?:(?:{_SLASH}|;){_ANY_TEXT})?",
)
"""Listeners resolve plain dot segments. One that remains, as in `/a/..%2fb`, can lead to any path."""


def match_paths(patterns: Sequence[str], *, admits: bool) -> AccessCondition:
    """Match any of the paths. `admits` says whether a match counts in the caller's favour."""
    if not _EVERY_PATH.isdisjoint(patterns):
        return AttributeMatch(RequestAttribute.PATH, "present")
    translate = _in_every_reading if admits else _in_any_reading
    matches = [AttributeMatch(RequestAttribute.PATH, "regex", translate(_split(path))) for path in patterns]
    return _with_dot_segments(matches, admits=admits)


def match_path_header(patterns: Sequence[str], *, admits: bool) -> AccessCondition:
    """Like `match_paths`, for `request.headers[:path]`, which includes the query and has no templates."""
    matches = [match_string(RequestAttribute.HEADER, pattern, (PATH_HEADER,)) for pattern in patterns]
    if not {"*", "/*"}.isdisjoint(patterns):
        return any_of_conditions(matches)
    return _with_dot_segments(matches if admits else list(map(_respelled, matches)), admits=admits)


def _respelled(match: AttributeMatch) -> AttributeMatch:
    before = r"\C*" if match.match_type == "suffix" else ""
    after = r"\C*" if match.match_type == "prefix" else ""
    regex = before + _any_spelling(match.match_value) + after
    return AttributeMatch(match.attribute, "regex", regex, match.header_or_claim_path)


def _with_dot_segments(matches: Sequence[AttributeMatch], *, admits: bool) -> AccessCondition:
    if admits:
        return all_of_conditions([any_of_conditions(matches), Not(_HAS_DOT_SEGMENT)])
    return any_of_conditions([*matches, _HAS_DOT_SEGMENT])


def _split(pattern: str) -> list[str]:
    """Split a pattern into literals, at the even positions, and the wildcards between them."""
    if "{" in pattern:
        return re.split(r"(\{\*\*\}|\{\*\})", pattern)
    if pattern.endswith("*"):
        return [pattern[:-1], _ANYTHING, ""]
    return ["", _ANYTHING, pattern[1:]] if pattern.startswith("*") else [pattern]


def _in_any_reading(pieces: Sequence[str]) -> str:
    wildcards = {_SEGMENT: "[^/?#]+", _ANYTHING: _ANY_TEXT}
    return "".join(wildcards.get(piece) or _any_spelling(piece) for piece in pieces)


def _any_spelling(literal: str) -> str:
    """Return a regex for a literal. Its own escapes and doubled slashes do not match a plain slash."""
    return "".join(map(_spellings_of, re.findall(r"%[0-9a-fA-F]{2}|.", literal, re.DOTALL)))


def _spellings_of(character_or_escape: str) -> str:
    if character_or_escape == "/":
        return f"{_SLASH}+"
    if len(character_or_escape) > 1:
        return f"(?i:{character_or_escape})"
    escaped = "".join(f"%{byte:02x}" for byte in character_or_escape.encode())
    return f"(?:{re.escape(character_or_escape)}|(?i:{escaped}))"


def _in_every_reading(pieces: Sequence[str]) -> str:
    regex = re.escape(pieces[0])
    for before, wildcard, after in zip(pieces[::2], pieces[1::2], pieces[2::2], strict=False):
        regex += _wildcard_in_every_reading(before, wildcard, after) + re.escape(after)
    return regex


def _wildcard_in_every_reading(before: str, wildcard: str, after: str) -> str:
    if wildcard == _SEGMENT:
        return f"{_SEGMENT_CHARACTER}+"
    if before.endswith("/") and after.startswith("/"):
        # Otherwise a server could merge the two slashes.
        return f"{_SLASH}*{_SEGMENT_CHARACTER}{_ANY_TEXT}"
    # The literal must not complete an escape, as `css` does in `%5css`.
    return f"(?:{_SLASH}|{_SEGMENT_CHARACTER})*" if after and after[0] in hexdigits else _ANY_TEXT
