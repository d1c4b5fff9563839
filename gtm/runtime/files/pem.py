# SPDX-License-Identifier: Apache-2.0
"""Reads the certificates and keys that users supply, and passes them to libraries that accept only paths."""

import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gtm.runtime.files.encoding import read_text
from gtm.runtime.files.memory import memory_file


def read_pem(path: Path) -> bytes:
    """Return a PEM file in ASCII. Only comments have other characters, so drop them. Raises OSError."""
    return read_text(path, errors="ignore").encode("ascii", "ignore")


@contextmanager
def pem_path(pem: bytes) -> Iterator[str]:
    """Yield the path of a private copy. On Linux it needs no writable disk, and leaves no key behind."""
    in_memory = sys.platform == "linux"  # The command line also runs on macOS.
    with memory_file("pem") if in_memory else tempfile.NamedTemporaryFile() as file:
        file.write(pem)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}" if in_memory else file.name


def load_key_pair(context: ssl.SSLContext, chain_pem: bytes, key_pem: bytes | None = None) -> None:
    """Load a chain and its unencrypted key, which may be in `chain_pem`. Raises OSError or ssl.SSLError."""
    with pem_path(chain_pem) as chain, pem_path(chain_pem if key_pem is None else key_pem) as key:
        context.load_cert_chain(chain, key, password="")


def load_key_files(context: ssl.SSLContext, chain: Path, key: Path | None) -> None:
    """Like `load_key_pair`, for files."""
    load_key_pair(context, read_pem(chain), read_pem(key) if key else None)


def load_ca_file(context: ssl.SSLContext, path: Path) -> None:
    """Trust the certificates in a file. Raises OSError or ssl.SSLError."""
    with pem_path(read_pem(path)) as copy:
        context.load_verify_locations(copy)
