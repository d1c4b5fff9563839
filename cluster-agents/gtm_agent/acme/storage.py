# SPDX-License-Identifier: Apache-2.0
"""Keeps the account key, and each host's key, certificate and schedule, in the agent's state directory.

A host has one file, so that a crash cannot separate a certificate from its key. All methods block.
"""

import hashlib
from pathlib import Path

import msgspec
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from gtm.runtime.files.atomic import sync_to_disk
from gtm_agent.acme.schedule import Schedule
from gtm_agent.saved_file import SavedFile, json_file


class HostRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Keys and the chain are PEM."""

    host: str
    directory_url: str
    """The CA that `schedule` and `order_url` refer to."""
    ca_file_digest: str = ""
    """Identifies the `ca_file` that `schedule` refers to."""
    schedule: Schedule = Schedule()
    chain: str = ""
    key: str = ""
    next_key: str = ""
    order_url: str = ""
    """The unfinished order for `next_key`. The next attempt continues it, so no certificate is lost."""

    def __repr__(self) -> str:
        return f"HostRecord({self.host!r})"


def new_key() -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def load_key(pem: str | bytes) -> ec.EllipticCurvePrivateKey:
    """Raises ValueError."""
    key = load_pem_private_key(pem.encode() if isinstance(pem, str) else pem, None)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key
    raise ValueError("the key is not an ECDSA key")


class AcmeStorage:
    """The directory `acme` in `state_dir`."""

    def __init__(self, state_dir: Path) -> None:
        self.directory = state_dir / "acme"

    def load(self) -> dict[str, HostRecord]:
        records = (json_file(path, HostRecord).load() for path in sorted(self.directory.glob("*.json")))
        return {record.host: record for record in records if record}

    def save(self, record: HostRecord) -> None:
        """Raises OSError."""
        self._file(record.host).write(record)
        sync_to_disk(self.directory)

    def delete(self, host: str) -> None:
        """Raises OSError."""
        self._file(host).path.unlink(missing_ok=True)

    def account_key(self) -> ec.EllipticCurvePrivateKey:
        """Return the site's account key, which is saved before its first use. Raises OSError."""
        file = SavedFile(self.directory / "account.key", bytes, _checked_key)
        if (pem := file.load()) is None:
            file.write(pem := new_key().encode())
        return load_key(pem)

    def _file(self, host: str) -> SavedFile[HostRecord]:
        """A host name can be too long for a file name."""
        digest = hashlib.sha256(host.encode()).hexdigest()[:16]
        return json_file(self.directory / f"{host.replace('*', '_')[:100]}-{digest}.json", HostRecord)


def _checked_key(pem: bytes) -> bytes:
    load_key(pem)
    return pem
