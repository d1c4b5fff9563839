# SPDX-License-Identifier: Apache-2.0
"""The audit log's records and their hash chain. Pure.

`audit/<12 digits>` holds one change: its sequence number, the SHA-256 of the previous record (hex; empty for
the first), who, why, when and what. A change of resources also holds their previous values, for rollback.
`audit/_head` marks the end of the chain and `retention/audit` marks its start, so an altered or missing
record is detected anywhere.
"""

import base64
import hashlib
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec

from gtm.model.ids import Digest
from gtm.store import keys
from gtm.store.protocol import Put

HEAD = keys.audit("_head")
"""The number and hash of the newest audit record.

Writer: API
"""
MAX_PREVIOUS_BYTES = 256 * 1024
_DIGITS = 12


@dataclass(frozen=True, slots=True)
class AuditLogHead:
    """The end of the chain. `mod_revision` is that of the head key, or 0 if there is no record yet."""

    last_sequence: int = 0
    last_record_digest: str = ""
    mod_revision: int = 0


@dataclass(frozen=True, slots=True)
class AuditPruneCheckpoint:
    """The number and hash of the last record that retention removed; 0 if it has removed none."""

    sequence: int = 0
    digest: str = ""


@dataclass(frozen=True, slots=True)
class AuditRecordLink:
    """The two hashes that tie a record into the chain. An unreadable record has no previous hash."""

    previous_digest: str | None
    digest: str


def read_head(stored_head: bytes, mod_revision: int) -> AuditLogHead:
    """Decode the stored head. Raises ValueError if it is unreadable."""
    try:
        sequence, digest = msgspec.json.decode(stored_head, type=tuple[int, str])
    except msgspec.DecodeError as error:
        raise ValueError(f"{HEAD}: {error}") from error
    return AuditLogHead(sequence, digest, mod_revision)


def head_after_break(last_record_store_key: str, mod_revision: int) -> AuditLogHead:
    """Return a head that continues after the last record ("" for none), in place of an unreadable head."""
    digits = last_record_store_key[-_DIGITS:]
    return AuditLogHead(int(digits) if digits.isdecimal() else 0, "unreadable", mod_revision)


def is_behind(head: AuditLogHead, last_record_store_key: str) -> bool:
    """Return whether a record exists beyond the head."""
    return last_record_store_key > key_of(head.last_sequence)


def next_records(head: AuditLogHead, record_fields: Mapping[str, object]) -> list[Put]:
    """Return the puts that append one record after `head`."""
    sequence = head.last_sequence + 1
    value = msgspec.json.encode({"sequence": sequence, "previous": head.last_record_digest, **record_fields})
    encoded_head = msgspec.json.encode((sequence, _audit_record_digest(value)))
    return [Put(key_of(sequence), value), Put(HEAD, encoded_head)]


def pack_previous_values(previous_values: Mapping[str, bytes | None]) -> str:
    """Encode the previous values by key (None if absent). Return "" if the result is too large to keep.

    They are compressed so that a large resource and its previous value fit into one transaction.
    """
    plain = {key: None if value is None else msgspec.Raw(value) for key, value in previous_values.items()}
    packed = base64.b64encode(zlib.compress(msgspec.json.encode(plain))).decode()
    return packed if len(packed) <= MAX_PREVIOUS_BYTES else ""


def unpack_previous_values(packed_values: str) -> dict[str, bytes | None]:
    """Decode the output of `pack_previous_values`. Raises ValueError for anything else."""
    try:
        plain = msgspec.json.decode(
            zlib.decompress(base64.b64decode(packed_values, validate=True)), type=dict[str, msgspec.Raw]
        )
    except (ValueError, zlib.error, msgspec.DecodeError) as error:
        raise ValueError(f"the previous values can't be read: {error}") from error
    return {key: None if bytes(value) == b"null" else bytes(value) for key, value in plain.items()}


def check_chain(records: Sequence[tuple[str, bytes]]) -> list[str]:
    """Describe every break in the chain of these records below `audit/`, starting at the first one."""
    stored = dict(records)
    head = stored.pop(HEAD, None)
    return check_links({key: link_of(value) for key, value in stored.items()}, head)


def check_links(link_by_key: Mapping[str, AuditRecordLink], stored_head: bytes | None) -> list[str]:
    """Like `check_chain`, from each record's hashes and the value of `audit/_head`."""
    records = sorted(key for key in link_by_key if sequence_of(key))
    problems = [f"{key}: is not an audit record" for key in sorted(link_by_key.keys() - set(records))]
    if stored_head is None:
        return (
            [*problems, f"{HEAD}: is missing, so the end of the log can't be checked"]
            if records
            else problems
        )
    try:
        head = read_head(stored_head, 0)
    except ValueError as error:
        return [*problems, str(error)]
    last = key_of(head.last_sequence)
    present = [*(key for key in records if key < last), last]
    expected_digest: str | None = None
    for previous_key, key in zip(["", *present], present, strict=False):
        if previous_key and sequence_of(key) - sequence_of(previous_key) > 1:
            problems.append(f"between {previous_key} and {key}: records are missing")
            expected_digest = None
        link = link_by_key.get(key)
        if link is None:
            problems.append(f"{key}: is missing")
        elif expected_digest is not None and link.previous_digest != expected_digest:
            problems.append(f"{key}: doesn't follow the record before it; one of them was altered")
        expected_digest = link.digest if link else None
    if expected_digest is not None and expected_digest != head.last_record_digest:
        problems.append(f"{last}: does not match {HEAD}; it was altered")
    return problems + [f"{key}: is beyond the end of the log" for key in records if key > last]


def check_start(
    stored_checkpoint: bytes | None, first_sequence: int, first_record_link: AuditRecordLink | None
) -> list[str]:
    """Check that the oldest stored record, number `first_sequence` (0 = none), directly follows the
    checkpoint.

    `first_record_link` is None while that record has not been read.
    """
    name = keys.AUDIT_CHECKPOINT
    try:
        checkpoint = msgspec.json.decode(stored_checkpoint or b"{}", type=AuditPruneCheckpoint)
    except msgspec.DecodeError as error:
        return [f"{name}: is unreadable, so the start of the audit log can't be checked: {error}"]
    if not first_sequence:
        pruned = checkpoint.sequence
        return [f"{name}: every audit record after {pruned} is missing"] if pruned else []
    if first_sequence > checkpoint.sequence + 1:
        missing = f"records {checkpoint.sequence + 1} to {first_sequence - 1}"
        return [f"before {key_of(first_sequence)}: {missing} are missing, and retention did not remove them"]
    if first_sequence <= checkpoint.sequence or (
        first_record_link is not None and first_record_link.previous_digest not in (None, checkpoint.digest)
    ):
        return [f"{key_of(first_sequence)}: doesn't follow {name}; one of them was altered"]
    return []


def key_of(sequence: int) -> str:
    return keys.audit(f"{sequence:0{_DIGITS}d}")


def sequence_of(store_key: str) -> int:
    """The number in a record's key, or 0 for any other key."""
    digits = store_key.removeprefix(keys.audit(""))
    return int(digits) if len(digits) == _DIGITS and digits.isascii() and digits.isdigit() else 0


def link_of(encoded_record: bytes) -> AuditRecordLink:
    """The hashes of a stored record."""
    try:
        previous = msgspec.json.decode(encoded_record, type=_AuditChainLink).previous
    except msgspec.DecodeError, UnicodeDecodeError:
        previous = None
    return AuditRecordLink(previous, _audit_record_digest(encoded_record))


class _AuditChainLink(msgspec.Struct):
    previous: Digest
    """The digest of the previous audit record."""


def _audit_record_digest(value: bytes) -> str:
    return hashlib.sha256(value).hexdigest()
