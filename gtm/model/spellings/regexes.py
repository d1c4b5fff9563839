# SPDX-License-Identifier: Apache-2.0
"""Takes a valid RE2 expression apart, so that a matcher can replace its characters and anchors. Pure."""

import re
from collections.abc import Callable, Iterable
from functools import lru_cache
from itertools import groupby

from gtm.model.syntax.re2 import matches_whole

PRINTABLE = frozenset(map(chr, range(0x20, 0x7F)))
_TOKEN = re.compile(
    r"""(?P<start>\^|\\A) | (?P<end>\$|\\z)
    | (?P<flags>\(\?[imsU-]*\)) | (?P<group>\((?:\?[imsU-]*:|\?P?<\w+>)?)
    | (?P<operator>[|)*+?]|\{[0-9]+(?:,[0-9]*)?\}|\\[bB])
    | (?P<atom>\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]])*\]|\\[pPx]\{[^}]*\}|\\[pP].|\\x..|\\[0-7]{1,3}|\\.|.)""",
    re.VERBOSE | re.DOTALL,
)


def atoms_of(regex: str) -> list[str]:
    """Return the parts that each match one character: literals, classes and dots."""
    return [token[0] for token in _TOKEN.finditer(regex) if token.lastgroup == "atom"]


def rewrite(regex: str, *, start: str, end: str, atom: Callable[[str], str] | None = None) -> str:
    """Return an expression that matches `start`, then `regex`, then `end`. Both must match the empty string.

    The anchors of `regex` also match next to them. `atom` replaces each atom, and then the flags are dropped.
    """

    def replacement(token: re.Match[str]) -> str:
        match token.lastgroup:
            case "start":
                return f"(?:^{start})"
            case "end":
                return f"(?:{end}$)"
            case "atom" if atom:
                return f"(?:{atom(token[0])})"
            case "flags" if atom:
                return ""
            case "group" if atom:
                return "(?:"
        return token[0]

    return f"{start}(?:{_TOKEN.sub(replacement, regex)}){end}"


@lru_cache(maxsize=1 << 9)
def characters_of(atom: str) -> frozenset[str]:
    """Return the printable ASCII characters that an atom matches."""
    return frozenset(character for character in PRINTABLE if matches_whole(atom, character))


def class_of(characters: Iterable[str]) -> str:
    """Return a character class for at least one character."""
    runs = groupby(enumerate(sorted(characters)), key=lambda pair: ord(pair[1]) - pair[0])
    ranges = ([re.escape(character) for _, character in run] for _, run in runs)
    return "[" + "".join(run[0] if len(run) == 1 else f"{run[0]}-{run[-1]}" for run in ranges) + "]"
