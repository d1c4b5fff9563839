# SPDX-License-Identifier: Apache-2.0
"""Decompresses the start of a response body (RFC 9110, 8.4.1). Does no IO."""

import zlib

from gtm.model.check_failure import FailureKind
from gtm.monitor.checks.target import CheckFailedError

_GZIP_OR_ZLIB, _RAW_DEFLATE = 32 + zlib.MAX_WBITS, -zlib.MAX_WBITS


class BodyDecoder:
    """Decodes gzip and deflate piece by piece. Raises CheckFailedError for other compression."""

    def __init__(self, content_encoding: bytes = b"") -> None:
        encoding = content_encoding.lower()
        if encoding in {b"br", b"zstd", b"compress"}:
            raise CheckFailedError(
                "body is compressed with neither gzip nor deflate", FailureKind.APPLICATION
            )
        # Like browsers, ignore values that name no compression, such as a character set.
        self._is_compressed = encoding in {b"gzip", b"x-gzip", b"deflate"}
        self._may_be_raw = encoding == b"deflate"
        self._stream = zlib.decompressobj(_GZIP_OR_ZLIB)

    def decode(self, data: bytes, max_bytes: int) -> bytes:
        """Return the text of the next piece. Text beyond `max_bytes` is dropped without being expanded."""
        if not self._is_compressed:
            return data[:max_bytes]
        if self._may_be_raw and data:
            self._may_be_raw = False
            if data[0] & 0x0F != zlib.DEFLATED:  # some servers omit the zlib header
                self._stream = zlib.decompressobj(_RAW_DEFLATE)
        try:
            return self._stream.decompress(data, max_bytes)
        except zlib.error:
            raise CheckFailedError("malformed compressed body", FailureKind.APPLICATION) from None
