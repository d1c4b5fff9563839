# SPDX-License-Identifier: Apache-2.0
"""Reads zone files from disk and confines $INCLUDE to the zone file's directory."""

import codecs
from pathlib import Path

from gtm.dns.zones.zonefile import Include, IncludeError
from gtm.runtime.files.encoding import read_text

_MAX_INCLUDE_BYTES = 256 * 1024 * 1024
_KEEP_BYTES = "gtm-zone-file"


def _keep_bytes(error: UnicodeError) -> tuple[str | bytes, int]:
    """Only a UTF-8 file can hold raw bytes. A broken UTF-16 character must not stop a zone from loading."""
    if not isinstance(error, UnicodeDecodeError):
        raise error
    return codecs.lookup_error("surrogateescape" if error.encoding == "utf-8" else "replace")(error)


codecs.register_error(_KEEP_BYTES, _keep_bytes)


def zone_file_text(path: Path) -> str:
    """Read a zone file. Raises OSError.

    Bytes that are not UTF-8 are preserved (PEP 383), because comments and RDATA may contain any byte.
    """
    return read_text(path, errors=_KEEP_BYTES)


def make_include_reader(directory: Path) -> Include:
    """Return a reader that rejects files outside `directory`. It resolves symbolic links first."""
    root = directory.resolve()

    def read(file_name: str) -> str:
        try:
            path = (root / file_name).resolve()
            if not path.is_relative_to(root):
                raise IncludeError(f"$INCLUDE {file_name}: is outside the zone's directory; move it there")
            if not path.is_file():
                raise IncludeError(f"$INCLUDE {file_name}: no such file in the zone's directory")
            if path.stat().st_size > _MAX_INCLUDE_BYTES:
                raise IncludeError(f"$INCLUDE {file_name}: is larger than {_MAX_INCLUDE_BYTES} bytes")
            return zone_file_text(path)
        except (OSError, ValueError) as error:
            if isinstance(error, IncludeError):
                raise
            raise IncludeError(f"$INCLUDE {file_name}: can't be read: {error}") from error

    return read
