# SPDX-License-Identifier: Apache-2.0
"""Reads and writes the DNSSEC key directory. Private keys have mode 0600, or 0640 for the DNS node's group.

An unreadable file does not affect other keys. A loaded key stays in memory until the process exits.
"""

import stat
from collections.abc import Iterable
from pathlib import Path

from gtm.dns.dnssec.keyfile import ZoneKeyPair, private_file_text, public_file_text, read_pair
from gtm.dns.dnssec.loaded_keys import LoadedKeys
from gtm.identity.key_files import has_service_group, require_private
from gtm.model.errors import ConfigError
from gtm.runtime.files.atomic import replace_files
from gtm.runtime.files.changes import file_change_stamp
from gtm.runtime.files.encoding import read_text

PRIVATE, PUBLIC = ".private", ".key"


class KeyDirectory:
    """A key directory that reloads changed files."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._stamps: dict[Path, tuple[int, int, int]] = {}
        self._pairs: dict[str, ZoneKeyPair] = {}
        self._errors: dict[str, str] = {}

    def read(self) -> LoadedKeys:
        """Reload changed files and return all known keys."""
        try:
            files = sorted(self.path.glob(f"K*{PRIVATE}"))
            if not files and not self.path.is_dir():
                raise FileNotFoundError(2, "no such directory")
        except OSError as error:
            return LoadedKeys(tuple(self._pairs.values()), (f"{self.path}: {error.strerror}",))
        stamps = {file: file_change_stamp(file) for file in files}
        for file, stamp in stamps.items():
            if self._stamps.get(file) != stamp:
                self._load(file)
        self._stamps = stamps
        present_stems = {file.name.removesuffix(PRIVATE) for file in files}
        self._errors = {stem: message for stem, message in self._errors.items() if stem in present_stems}
        missing_keys = tuple(pair.key for stem, pair in self._pairs.items() if stem not in present_stems)
        return LoadedKeys(tuple(self._pairs.values()), tuple(self._errors.values()), missing_keys)

    def _load(self, private_key_file: Path) -> None:
        stem = private_key_file.name.removesuffix(PRIVATE)
        self._errors.pop(stem, None)
        try:
            require_private(private_key_file, 0o600)
            self._pairs[stem] = read_pair(stem, read_text(private_key_file))
        except (ConfigError, UnicodeDecodeError) as error:
            self._errors[stem] = str(error)
        except OSError as error:
            self._errors[stem] = f"{private_key_file}: {error.strerror}; check the path and its permissions"


def write_keys(directory: Path, key_pairs: Iterable[ZoneKeyPair], ttl: int) -> None:
    """Write the key files, either all or none. Raises ConfigError."""
    files = []
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        status = directory.stat()
        # New files inherit the group of a set-group-ID directory.
        mode = 0o640 if status.st_mode & stat.S_ISGID and has_service_group(status) else 0o600
        for pair in key_pairs:
            files.append((directory / (pair.stem + PUBLIC), public_file_text(pair, ttl).encode(), 0o644))
            files.append((directory / (pair.stem + PRIVATE), private_file_text(pair).encode(), mode))
        replace_files(files)
    except OSError as error:
        raise ConfigError([f"{directory}: {error.strerror}; check the path and its permissions"]) from error
