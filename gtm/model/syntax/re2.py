# SPDX-License-Identifier: Apache-2.0
"""Validates regular expressions with RE2, Envoy's regex engine (https://github.com/google/re2/wiki/Syntax).

The check is slightly stricter than RE2. It accepts only the Unicode scripts that every RE2 release has, and
rejects `\\Q`, which would hide groups from the code that counts them or wraps the expression.
"""

import re
from itertools import accumulate

lazy import re2

MAX_LENGTH = 1024
"""Maximum number of characters. It keeps compiled programs below the gateways' size limit."""
MAX_PROGRAM_SIZE = 32768
"""The gateways' limit for a compiled program, the same as in Istio. Envoy's default is 100."""
_MAX_DEPTH = 100
_MAX_SIZE = 65536
"""Compilation stops at about this many instructions, which bounds its time and memory."""
_SCRIPTS = frozenset(
    (
        *("Arabic", "Armenian", "Bengali", "Bopomofo", "Cherokee", "Common", "Cyrillic", "Devanagari"),
        *("Ethiopic", "Georgian", "Greek", "Gujarati", "Gurmukhi", "Han", "Hangul", "Hebrew", "Hiragana"),
        *("Inherited", "Kannada", "Katakana", "Khmer", "Lao", "Latin", "Malayalam", "Mongolian", "Myanmar"),
        *("Sinhala", "Syriac", "Tamil", "Telugu", "Thaana", "Thai", "Tibetan"),
    )
)
_ESCAPE = re.compile(r"\\(?:[pP]\{\^?(\w{3,})\}|.)", re.DOTALL)
"""An escape sequence. The group is a script name; general categories have one or two letters."""
_ESCAPE_OR_CLASS = re.compile(r"\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]])*\]", re.DOTALL)
_MESSAGES = {
    "missing )": "has a ( without a )",
    "unexpected )": "has a ) without a (",
    "missing ]": "has a [ without a ]",
    "trailing \\": "ends in a backslash",
    "invalid perl operator": "has a (? that RE2 doesn't know; it has no look-around",
    "invalid escape sequence": "has {}, which RE2 doesn't know; it has no backreferences",
    "invalid repetition size": "has {}, which repeats more than 1000 times or has its maximum first",
}
"""Explanations of RE2's errors. `{}` is the part of the expression that RE2 quotes."""


def re2_error(pattern: str) -> str | None:
    """Return why RE2 would reject the pattern, or None if it is valid. The program size is not checked."""
    if len(pattern) > MAX_LENGTH:
        return f"has {len(pattern)} characters, at most {MAX_LENGTH} are allowed"
    try:
        _compiled_regex_size(pattern, max_instructions=1)
    except ValueError as error:
        return str(error)
    for escape in _ESCAPE.finditer(pattern):
        if escape[0] == r"\Q":
            return r"has \Q, which is not supported; escape each character instead"
        if escape[1] and escape[1] not in _SCRIPTS:
            return f"names {escape[1]}, which is not a Unicode class that all gateways support"
    depths = accumulate((char == "(") - (char == ")") for char in _ESCAPE_OR_CLASS.sub("", pattern))
    return "is nested too deep" if max(depths, default=0) > _MAX_DEPTH else None


def matches_whole(pattern: str, text: str) -> bool:
    """Return whether Envoy would match the text. An invalid pattern matches nothing."""
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.fullmatch(pattern.encode(), text.encode(), options) is not None
    except re2.error:
        return False


def estimate_program_size(pattern: str) -> int:
    """Return the RE2 program size of a valid pattern, or 65,536 if it is too large to measure."""
    return _compiled_regex_size(pattern, max_instructions=_MAX_SIZE)


def _compiled_regex_size(pattern: str, *, max_instructions: int) -> int:
    """Return the program size, or `max_instructions` if compilation stopped early. Raises ValueError."""
    # Stored resources may have ranges such as [\0-\d], which RE2 rejects. They must still load.
    pattern = _ESCAPE.sub(lambda match: r"\d" if match[0] == r"\0" else match[0], pattern)
    options = re2.Options()
    options.log_errors = False
    options.max_mem = 12 * max_instructions  # two thirds go to the program, at 8 bytes for each instruction
    try:
        return int(re2.compile(pattern.encode("utf-8", "surrogatepass"), options).programsize)
    except re2.error as error:
        reason, _, fragment = error.args[0].decode(errors="replace").partition(": ")
    if reason.startswith("pattern too large"):
        return max_instructions
    raise ValueError(_MESSAGES.get(reason, f"is not valid RE2: {reason}: {{}}").format(fragment))
