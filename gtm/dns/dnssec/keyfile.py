# SPDX-License-Identifier: Apache-2.0
"""Generates, parses and formats DNSSEC keys in BIND's dnssec-keygen format (private-key format 1.3).

Does no file IO. Error messages never contain a private key.
"""

import base64
import binascii
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from cryptography.hazmat.primitives.asymmetric.ec import (
    SECP256R1,
    EllipticCurvePrivateKey,
    derive_private_key,
    generate_private_key,
)
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from gtm.dns.dnssec.key_timing import KeyTimes, ZoneKey
from gtm.dns.dnssec.records import Algorithm
from gtm.dns.protocol.name import InvalidNameError, name_from_text, name_to_text
from gtm.model.errors import ConfigError

PrivateKey = EllipticCurvePrivateKey | Ed25519PrivateKey
_PRIVATE_KEY_BYTES = 32
_STEM = re.compile(r"K([!-~]*\.)[+_](\d{3})[+_](\d{5})")
_TIME_FIELDS = ("Created", "Publish", "Activate", "Inactive", "Delete", "SyncPublish", "SyncDelete")


@dataclass(frozen=True, slots=True)
class ZoneKeyPair:
    """A zone key and its private key, which is excluded from repr."""

    key: ZoneKey
    private_key: PrivateKey = field(repr=False, compare=False)

    @property
    def stem(self) -> str:
        """The base name of the key's files, without an extension."""
        return f"K{name_to_text(self.key.zone)}+{self.key.algorithm:03d}+{self.key.tag:05d}"


def generate_key_pair(zone: str, algorithm: Algorithm, times: KeyTimes, *, is_ksk: bool) -> ZoneKeyPair:
    """Generate a key pair. `is_ksk` sets the SEP flag."""
    is_ecdsa = algorithm is Algorithm.ECDSAP256SHA256
    private_key: PrivateKey = generate_private_key(SECP256R1()) if is_ecdsa else Ed25519PrivateKey.generate()
    owner = name_from_text(zone.rstrip(".") + ".").lower()
    return ZoneKeyPair(_zone_key(owner, algorithm, private_key, times, is_ksk=is_ksk), private_key)


def _zone_key(
    zone: bytes, algorithm: int, private_key: PrivateKey, times: KeyTimes, *, is_ksk: bool
) -> ZoneKey:
    """Return the public key in DNSKEY format (RFC 6605 section 4, RFC 8080 section 3)."""
    if isinstance(private_key, Ed25519PrivateKey):
        key_bytes = private_key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
    else:
        key_bytes = private_key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)[1:]
    return ZoneKey(zone=zone, algorithm=algorithm, public_key=key_bytes, is_ksk=is_ksk, times=times)


def read_pair(file_stem: str, private_key_text: str) -> ZoneKeyPair:
    """Parse the `.private` file named `file_stem`. Raises ConfigError, which never quotes the file."""
    zone, algorithm, tag = _parse_stem(file_stem)
    fields = dict(line.split(":", 1) for line in private_key_text.splitlines() if ":" in line)
    algorithm_field = fields.get("Algorithm", "").split()
    if algorithm_field[:1] != [str(algorithm)] or algorithm not in set(Algorithm):
        raise ConfigError([f"{file_stem}.private: unsupported algorithm; use 13 or 15"])
    try:
        key_bytes = base64.b64decode(fields.get("PrivateKey", "").strip(), validate=True)
        private_key = _private_key_from_bytes(algorithm, key_bytes)
        times = _read_times(fields)
    except binascii.Error, ValueError:
        raise ConfigError([f"{file_stem}.private: invalid private key or timestamp"]) from None
    for is_ksk in (True, False):  # the key tag covers the flags, so it reveals the SEP flag
        key = _zone_key(zone, algorithm, private_key, times, is_ksk=is_ksk)
        if key.tag == tag:
            return ZoneKeyPair(key, private_key)
    raise ConfigError([f"{file_stem}.private: the key tag does not match the file name"])


def _parse_stem(file_stem: str) -> tuple[bytes, int, int]:
    """Parse zone, algorithm and key tag. `_` may replace `+`, which Secret keys cannot contain."""
    match = _STEM.fullmatch(file_stem)
    if match is None:
        raise ConfigError([f"{file_stem}.private: isn't named K<zone>.+<algorithm>+<tag>.private"])
    try:
        zone = name_from_text(match[1]).lower()
    except InvalidNameError:
        raise ConfigError([f"{file_stem}.private: invalid zone name"]) from None
    return zone, int(match[2]), int(match[3])


def _private_key_from_bytes(algorithm: int, key_bytes: bytes) -> PrivateKey:
    if len(key_bytes) != _PRIVATE_KEY_BYTES:
        raise ValueError(len(key_bytes))
    if algorithm == Algorithm.ED25519:
        return Ed25519PrivateKey.from_private_bytes(key_bytes)
    return derive_private_key(int.from_bytes(key_bytes, "big"), SECP256R1())


def _read_times(private_file_fields: Mapping[str, str]) -> KeyTimes:
    """Parse the timing metadata. A key without a schedule is active from its creation."""
    parsed = {
        name: _parse_time(private_file_fields[name]) for name in _TIME_FIELDS if name in private_file_fields
    }
    times = KeyTimes(
        created=parsed.get("Created", 0),
        publish=parsed.get("Publish"),
        activate=parsed.get("Activate"),
        inactive=parsed.get("Inactive"),
        delete=parsed.get("Delete"),
        sync_publish=parsed.get("SyncPublish"),
        sync_delete=parsed.get("SyncDelete"),
    )
    return times if times.all() else replace(times, publish=times.created, activate=times.created)


def _parse_time(bind_timestamp: str) -> int:
    digits = next(iter(bind_timestamp.split()), "")
    return int(datetime.strptime(digits, "%Y%m%d%H%M%S").replace(tzinfo=UTC).timestamp())


def private_file_text(pair: ZoneKeyPair) -> str:
    """Return the text of the `.private` file."""
    if isinstance(pair.private_key, Ed25519PrivateKey):
        key_bytes = pair.private_key.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())
    else:
        key_bytes = pair.private_key.private_numbers().private_value.to_bytes(_PRIVATE_KEY_BYTES, "big")
    algorithm = Algorithm(pair.key.algorithm)
    lines = [
        "Private-key-format: v1.3",
        f"Algorithm: {int(algorithm)} ({algorithm.name})",
        f"PrivateKey: {base64.b64encode(key_bytes).decode()}",
        *(f"{name}: {_format_time(timestamp)}" for name, timestamp in _timing_fields(pair.key.times)),
    ]
    return "\n".join(lines) + "\n"


def public_file_text(pair: ZoneKeyPair, ttl: int) -> str:
    """Return the text of the `.key` file: the DNSKEY record, with timing metadata as comments."""
    key = pair.key
    kind = "key-signing" if key.is_ksk else "zone-signing"
    comments = [f"; This is a {kind} key, keyid {key.tag}, for {name_to_text(key.zone)}"]
    comments += [f"; {name}: {_format_time(timestamp)}" for name, timestamp in _timing_fields(key.times)]
    flags = int.from_bytes(key.dnskey[:2], "big")
    public = base64.b64encode(key.public_key).decode()
    return "\n".join(
        (*comments, f"{name_to_text(key.zone)} {ttl} IN DNSKEY {flags} 3 {key.algorithm} {public}\n")
    )


def _timing_fields(times: KeyTimes) -> list[tuple[str, int]]:
    timestamps = {
        "Created": times.created,
        "Publish": times.publish,
        "Activate": times.activate,
        "Inactive": times.inactive,
        "Delete": times.delete,
        "SyncPublish": times.sync_publish,
        "SyncDelete": times.sync_delete,
    }
    return [(name, timestamp) for name, timestamp in timestamps.items() if timestamp is not None]


def _format_time(timestamp: int) -> str:
    return datetime.fromtimestamp(timestamp, UTC).strftime("%Y%m%d%H%M%S")


def with_times(pair: ZoneKeyPair, times: KeyTimes) -> ZoneKeyPair:
    return ZoneKeyPair(replace(pair.key, times=times), pair.private_key)
