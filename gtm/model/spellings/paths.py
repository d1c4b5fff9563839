# SPDX-License-Identifier: Apache-2.0
"""Builds the RE2 expressions for a path in any reading and in every reading. Pure.

Listeners resolve plain dot segments and escape bytes outside ASCII. After that, a server may decode escapes,
drop `;parameters`, treat a backslash as a slash, merge slashes, resolve dot segments, and ignore letter case
and a trailing slash. The last two never count against a path that admits.

A pattern is a list of pieces: literals at the even positions, and the wildcards between them.
"""

import re
from collections.abc import Collection, Sequence
from functools import lru_cache
from itertools import groupby

from gtm.model.spellings import regexes
from gtm.model.syntax.re2 import MAX_PROGRAM_SIZE, estimate_program_size

SEGMENT, ANYTHING = "{*}", "{**}"
QUERY = r"(?:[?#]\C*)?"
"""`.` would not match a byte that is invalid in UTF-8, so such a query would bypass a rule."""

_ANY_TEXT = "[^?#]*"
_SLASH = r"(?:[/\\]|%2[fF]|%5[cC])"
_SEMICOLON = "(?:;|%3[bB])"
"""A proxy in front of the server may decode the escape."""
_PARAMETERS = rf'{_SEMICOLON}[!"$-.0->@-~]*'
_SEPARATOR = f"(?:(?:{_PARAMETERS})?{_SLASH})+"
_ENDING = f"(?:{_PARAMETERS}|{_SLASH})*"
_NAME_CHARACTER = r"(?:[^/\\?#%;]|%(?i:[0146-9a-f][0-9a-f]|2[0-9a-e]|3[0-9ac-f]|5[0-9abd-f]))"
"""A character or an escape that no server reads as a slash or as the start of parameters."""
_SYNTAX = frozenset("/\\?#%;")

DOT_SEGMENT = rf"{_ANY_TEXT}{_SLASH}(?:\.|%2[eE]){{1,2}}(?:(?:{_SLASH}|{_SEMICOLON}){_ANY_TEXT})?"
"""A dot segment that the listener has left, as in `/a/..%2fb`, can lead to any path."""
WITH_PARAMETERS = f"{_ANY_TEXT}{_SEMICOLON}{_ANY_TEXT}"
_WITH_ESCAPED_SLASH = f"{_ANY_TEXT}%(?:2[fF]|5[cC]){_ANY_TEXT}"
_NOT_PLAIN = rf"{_ANY_TEXT}(?:[%;\\]|//){_ANY_TEXT}"
_ALWAYS_FITS = 200
"""The length up to which no pattern exceeds the program size."""


def in_any_reading(pieces: Sequence[str]) -> str:
    """Return an expression for the paths that some server reads as the pattern, except for `DOT_SEGMENT`."""
    if len(pieces) == 1 and re.search("[^/]/$", pieces[0]):
        pieces = [pieces[0][:-1]]
    wildcards = {SEGMENT: "[^/?#]+", ANYTHING: _ANY_TEXT}
    ending = "" if list(pieces[-2:]) == [ANYTHING, ""] else _ENDING

    def join(literals: Sequence[str]) -> str:
        parts = (wildcards[pieces[index]] if index % 2 else text for index, text in enumerate(literals))
        return f"(?i:{''.join(parts)}){ending}"

    regex = join([any_spelling(piece) for piece in pieces])
    if sum(map(len, pieces)) <= _ALWAYS_FITS or _fits(regex):
        return regex
    return f"(?:{join([re.escape(piece) for piece in pieces])}|{_NOT_PLAIN})"


def any_spelling(literal: str) -> str:
    """Return an expression for a literal, for use with the flag `i`.

    The literal's own escaped and doubled slashes do not match a plain slash.
    """
    return "".join(map(_spellings_of, re.findall(r"%[0-9a-fA-F]{2}|.", literal, re.DOTALL)))


def _spellings_of(character: str) -> str:
    if character == "/":
        return _SEPARATOR
    if len(character) > 1:
        escape, character = character, chr(int(character[1:], 16))
        if character not in regexes.PRINTABLE - _SYNTAX:
            return escape
    cases = sorted({character, character.lower()[0], character.upper()[0]})
    escaped = ("".join(f"%{byte:02x}" for byte in case.encode()) for case in cases)
    return f"(?:{'|'.join([re.escape(character), *escaped])})"


def _fits(regex: str) -> bool:
    """Return whether Envoy accepts the expression, with room for the query and `DOT_SEGMENT`."""
    return estimate_program_size(regex) <= MAX_PROGRAM_SIZE * 0.9


@lru_cache(maxsize=1 << 9)
def regex_in_any_reading(regex: str) -> str:
    """Like `in_any_reading`, for a user's expression. The result also matches the query.

    If the result would be too large for Envoy, it matches every path that is not spelled plainly instead.
    """
    wide = "(?i:" + regexes.rewrite(regex, start="", end=_ENDING + QUERY, atom=_atom_in_any_reading) + ")"
    if _fits(wide):
        return wide
    plain = regexes.rewrite(regex, start="", end=f"/?{QUERY}", atom=_atom_in_any_case)
    return f"(?:{plain}|{_NOT_PLAIN}{QUERY})"


def _in_any_case(atom: str) -> frozenset[str]:
    """Return an atom's characters in a path. A class gains no small letters, so `.*[A-Z].*` works."""
    characters = regexes.characters_of(atom)
    if len(characters) == 1:
        return characters.union(*(character.swapcase() for character in characters))
    return characters.union(*map(str.upper, characters)) - {"?", "#"}


def _atom_in_any_case(atom: str) -> str:
    characters = _in_any_case(atom)
    return f"(?-i:{regexes.class_of(characters)})" if characters else atom


def _atom_in_any_reading(atom: str) -> str:
    characters = _in_any_case(atom)
    if not characters:
        return _spellings_of(atom) if len(atom) == 1 else atom
    alternatives = [_atom_in_any_case(atom), _escapes_of(characters)]
    if "/" in characters and ";" not in characters:
        alternatives.append(_SEPARATOR)
    return "|".join(alternatives)


def _escapes_of(characters: Collection[str]) -> str:
    codes = groupby((f"{ord(character):02x}" for character in sorted(characters)), key=lambda code: code[0])
    endings = (first + regexes.class_of(code[1] for code in group) for first, group in codes)
    return f"%(?:{'|'.join(endings)})"


def in_every_reading(pieces: Sequence[str]) -> str:
    """Return an expression for the paths that all servers read as the pattern, except for `DOT_SEGMENT`."""
    regex = re.escape(pieces[0])
    for index in range(1, len(pieces), 2):
        before, wildcard, after = pieces[index - 1 : index + 2]
        is_last = index == len(pieces) - 2 and not after
        if is_last or after.startswith("/"):
            regex += _wildcard_at_end_of_segment(wildcard, may_be_empty=is_last or not before.endswith("/"))
        else:
            # Parameters would hide the literal, as in `/admin;.css`.
            regex += _wildcard_before_literal(wildcard)
        regex += re.escape(after)
    return regex


def _wildcard_at_end_of_segment(wildcard: str, *, may_be_empty: bool) -> str:
    if wildcard == SEGMENT:
        return f"{_NAME_CHARACTER}(?:{_NAME_CHARACTER}|{_SEMICOLON})*"
    # A server could merge the slashes around an empty segment.
    return _ANY_TEXT if may_be_empty else f"{_SLASH}*{_NAME_CHARACTER}{_ANY_TEXT}"


def _wildcard_before_literal(wildcard: str) -> str:
    if wildcard == SEGMENT:
        return f"{_NAME_CHARACTER}+"
    return f"(?:{_ANY_TEXT}/)?(?:{_SLASH}|{_NAME_CHARACTER})*"


def doubtful_for_regex(regex: str) -> list[str]:
    """Return expressions for the paths that may match a user's expression as sent, but not as read."""
    # A final `.*` matches whatever a server makes of the rest.
    atoms = regexes.atoms_of(re.sub(r"(?<!\\)\.[*+]\)?\??\$?$", "", regex))
    classes = [each for each in map(regexes.characters_of, atoms) if len(each) > 1]
    doubtful = [WITH_PARAMETERS] if any(";" in each for each in classes) else []
    if any("%" in each and "/" not in each for each in classes):
        doubtful.append(_WITH_ESCAPED_SLASH)
    return doubtful
