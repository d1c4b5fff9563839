# SPDX-License-Identifier: Apache-2.0
"""Decodes every text file that users write, secrets included, however an editor or a shell saved it."""

from pathlib import Path

import webencodings


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark. The result has no mark, and its lines end with LF.

    `errors` names an error handler of `codecs`. With the default, invalid bytes raise UnicodeDecodeError.
    """
    text: str = webencodings.decode(data, webencodings.UTF8, errors)[0]
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_text(path: Path, errors: str = "strict") -> str:
    """Return `decode_text` of a whole file. Also raises OSError."""
    return decode_text(path.read_bytes(), errors)
