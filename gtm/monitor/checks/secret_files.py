# SPDX-License-Identifier: Apache-2.0
"""Reads header values and CA certificates from the secrets directory, and from nowhere else."""

import os
import stat
import time
from collections.abc import Callable
from pathlib import Path

from gtm.model.document.health_check import require_ca_certificates, require_header_value
from gtm.monitor.checks.target import LocalCheckError
from gtm.runtime.files.encoding import decode_text

_MAX_BYTES = 16 * 1024
_MAX_CA_BYTES = 1024 * 1024
_CACHE_S = 1.0


class SecretFiles:
    """Reads each file at most once a second, so that a rotated secret is used promptly."""

    def __init__(self, directory: Path | None) -> None:
        self._directory = directory
        self._values: dict[tuple[str, int], str] = {}
        self._cache_expires_at = 0.0

    def read(self, file_name: str) -> str:
        """Return a file's single line. Raises LocalCheckError, whose message never contains the content."""
        return self._cached(file_name, _MAX_BYTES, require_header_value)

    def read_ca(self, file_name: str) -> str:
        """Return a file's PEM certificates. Raises LocalCheckError."""
        return self._cached(file_name, _MAX_CA_BYTES, require_ca_certificates)

    def _cached(self, file_name: str, max_bytes: int, validate: Callable[[str], str]) -> str:
        if (now := time.monotonic()) >= self._cache_expires_at:
            self._values = {}
            self._cache_expires_at = now + _CACHE_S
        if (file_name, max_bytes) not in self._values:
            try:
                self._values[file_name, max_bytes] = validate(self._read(file_name, max_bytes))
            except OSError as error:
                raise LocalCheckError(f"secret file {file_name}: {error.strerror}") from None
            except ValueError as error:
                raise LocalCheckError(f"secret file {file_name}: {error}") from None
        return self._values[file_name, max_bytes]

    def _read(self, file_name: str, max_bytes: int) -> str:
        if self._directory is None:
            raise ValueError("checks.secrets_dir is not set")
        # Kubernetes mounts a Secret as symbolic links that stay inside the directory.
        path = Path(os.path.realpath(self._directory / file_name))
        if not path.is_relative_to(os.path.realpath(self._directory)):
            raise ValueError("is outside checks.secrets_dir")
        if not (text := read_secret(path, max_bytes)):
            raise ValueError("is empty")
        return text


def read_secret(resolved_path: Path, max_bytes: int) -> str:
    """Return a file's stripped text. Raises OSError or ValueError, which never quote the text."""
    descriptor = os.open(resolved_path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise ValueError("is not a regular file")
        content = os.read(descriptor, max_bytes + 1)
    finally:
        os.close(descriptor)
    if len(content) > max_bytes:
        raise ValueError(f"is larger than {max_bytes // 1024} KiB")
    try:
        return decode_text(content).strip()
    except UnicodeError:
        raise ValueError("is not UTF-8 text") from None
