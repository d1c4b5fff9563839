# SPDX-License-Identifier: Apache-2.0
"""Reads zone files from disk and confines $INCLUDE to the zone file's directory."""

from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from pathlib import Path

from gtm.dns.zones.zonefile import Include, IncludeError

_MAX_INCLUDE_BYTES = 256 * 1024 * 1024


def zone_file_text(path: Path) -> str:
    """Read a zone file. Raises OSError.

    Bytes that are not UTF-8 are preserved (PEP 383), because comments and RDATA may contain any byte.
    """
    data = path.read_bytes()
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):  # Windows PowerShell saves output as UTF-16
        text = data.decode("utf-16", "replace")
    else:
        text = data.decode("utf-8-sig", "surrogateescape")
    return text.replace("\r\n", "\n").replace("\r", "\n")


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
