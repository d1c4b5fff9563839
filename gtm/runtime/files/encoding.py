# SPDX-License-Identifier: Apache-2.0
"""Decodes text files as editors and shells save them. Does no IO."""

import codecs


def decode_text(data: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark, and drop the mark. Raises UnicodeDecodeError."""
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig")


def decode_lines(data: bytes) -> str:
    """Like `decode_text`, and translate line endings as a file in text mode does."""
    return decode_text(data).replace("\r\n", "\n").replace("\r", "\n")
