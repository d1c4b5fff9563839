# SPDX-License-Identifier: Apache-2.0
"""Translates the paths of an AuthorizationPolicy into conditions that hold for every spelling. Pure.

gtm.model.spellings says how servers read a path.
"""

import re
from collections.abc import Sequence

from gtm.model.security import (
    AccessCondition,
    AttributeMatch,
    Not,
    RequestAttribute,
    all_of_conditions,
    any_of_conditions,
)
from gtm.model.spellings import paths
from gtm.policy.translate.authorization_matchers import match_string

PATH_HEADER = ":path"
_EVERY_PATH = frozenset({"*", "/*", "/{**}"})
_HAS_DOT_SEGMENT = AttributeMatch(RequestAttribute.PATH, "regex", paths.DOT_SEGMENT)
_HAS_PARAMETERS = AttributeMatch(RequestAttribute.PATH, "regex", paths.WITH_PARAMETERS)


def match_paths(patterns: Sequence[str], *, admits: bool) -> AccessCondition:
    """Match any of the paths. `admits` says whether a match counts in the caller's favour."""
    if not _EVERY_PATH.isdisjoint(patterns):
        return AttributeMatch(RequestAttribute.PATH, "present")
    translate = paths.in_every_reading if admits else paths.in_any_reading
    matches = [
        AttributeMatch(RequestAttribute.PATH, "regex", translate(split_pattern(path))) for path in patterns
    ]
    return _with_dot_segments(matches, admits=admits)


def match_path_header(patterns: Sequence[str], *, admits: bool) -> AccessCondition:
    """Like `match_paths`, for `request.headers[:path]`, which includes the query and has no templates."""
    matches = [match_string(RequestAttribute.HEADER, pattern, (PATH_HEADER,)) for pattern in patterns]
    if not {"*", "/*"}.isdisjoint(patterns):
        return any_of_conditions(matches)
    return _with_dot_segments(
        list(map(_in_every_reading if admits else _in_any_reading, matches)), admits=admits
    )


def _in_every_reading(match: AttributeMatch) -> AccessCondition:
    return all_of_conditions([match, Not(_HAS_PARAMETERS)]) if match.match_type == "suffix" else match


def _in_any_reading(match: AttributeMatch) -> AccessCondition:
    path, mark, query = match.match_value.partition("?")
    is_prefix = match.match_type == "prefix"
    regex = paths.in_any_reading([path, paths.ANYTHING, ""] if is_prefix and not mark else [path])
    if match.match_type == "suffix":
        regex = r"\C*" + paths.in_any_reading(["", paths.ANYTHING, path]) if path else r"\C*"
    regex += f"(?i:{paths.any_spelling(mark + query)})" + (r"\C*" if is_prefix else "")
    return AttributeMatch(match.attribute, "regex", regex, match.header_or_claim_path)


def _with_dot_segments(matches: Sequence[AccessCondition], *, admits: bool) -> AccessCondition:
    if admits:
        return all_of_conditions([any_of_conditions(matches), Not(_HAS_DOT_SEGMENT)])
    return any_of_conditions([*matches, _HAS_DOT_SEGMENT])


def split_pattern(pattern: str) -> list[str]:
    """Split a pattern into literals, at the even positions, and the wildcards between them."""
    if "{" in pattern:
        return re.split(r"(\{\*\*\}|\{\*\})", pattern)
    if pattern.endswith("*"):
        return [pattern[:-1], paths.ANYTHING, ""]
    return ["", paths.ANYTHING, pattern[1:]] if pattern.startswith("*") else [pattern]
