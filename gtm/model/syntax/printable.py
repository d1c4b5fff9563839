# SPDX-License-Identifier: Apache-2.0
"""Makes text from users and targets safe to print.

Control characters can drive a terminal, direction overrides reorder what it shows, and a line break lets text
imitate a line of gtm's own. Each is written as its JSON escape sequence.
"""

import re

_UNSAFE = r"\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069"
_CONTROLS = re.compile(rf"[{_UNSAFE}]|\r(?!\n)")
_CONTROLS_AND_LINE_ENDS = re.compile(rf"[{_UNSAFE}\r\n]")


def escape_controls(text: str) -> str:
    """Escape control characters and direction overrides in text that has lines. Tabs and line ends stay."""
    return _CONTROLS.sub(_escape_sequence, text)


def escape_line(text: str) -> str:
    """Like `escape_controls`, but escape line ends too, so that the text is one line."""
    return _CONTROLS_AND_LINE_ENDS.sub(_escape_sequence, text)


def _escape_sequence(match: re.Match[str]) -> str:
    return r"\n" if match[0] == "\n" else f"\\u{ord(match[0]):04x}"
