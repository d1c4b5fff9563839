# SPDX-License-Identifier: Apache-2.0
"""Verifies and prepares the data directory of an etcd member. Never changes a file that it has not copied.

Pods run this file's source, also in the images of older releases, so it imports nothing newer from gtm.
"""

import fcntl
import json
import os
import re
import shutil
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from gtm.model.errors import GtmError
from gtm.runtime.files.atomic import sync_to_disk

# Record types and field numbers of etcd's walpb and raftpb, which are the same from 3.4 to 3.7.
_METADATA, _ENTRY, _STATE, _CRC_RECORD, _SNAPSHOT = 1, 2, 3, 4, 5
_RECORD_TYPE, _RECORD_CRC, _RECORD_DATA = 1, 2, 3
_METADATA_MEMBER, _METADATA_CLUSTER = 1, 2
_ENTRY_TYPE, _ENTRY_TERM, _ENTRY_INDEX, _ENTRY_DATA = 1, 2, 3, 4
_STATE_TERM, _STATE_COMMIT = 1, 3
_SNAPSHOT_MEMBERS, _MEMBERS_VOTERS = 3, 1
_CHANGE_TYPE, _CHANGE_MEMBER, _CHANGE_CONTEXT = 2, 3, 4
_MEMBERSHIP_ENTRY, _ADD_VOTER = 1, 0

_FRAME_HEADER = struct.Struct("<Q")
_FRAME_START = re.compile(rb"\0\0\0[\0\x81-\x87]\x08[\x01-\x7f]\x10")
"""The end of a frame's header, and the start of its record."""
_RECORD_START = re.compile(rb"\x08.\x10[\x80-\xff]*[\0-\x7f]\x1a([\x80-\xff]*[\x01-\x7f])", re.DOTALL)
"""A record's type and checksum, and the length of its data."""
_LENGTH_BITS = 56
_SECTOR_BYTES = 512
_CASTAGNOLI = 0x82F63B78
_CRC_MASK = 0xFFFFFFFF
_RECORDS_PER_CHECK = 1024
_PARTIAL_COPY = "partial-copy"
_RESERVED_BYTES = 128_000_000
"""A copy leaves room for two log files. etcd exits if it cannot allocate the next one."""


class _DamagedLog(GtmError):
    def __init__(self, path: Path, cause: str) -> None:
        super().__init__(f"etcd's write-ahead log is damaged or has an unknown format ({path}: {cause})")


def database_path(data_dir: Path) -> Path:
    return data_dir / "member" / "snap" / "db"


def log_files(data_dir: Path) -> list[Path]:
    """Return the files of the write-ahead log, oldest first."""
    return sorted((data_dir / "member" / "wal").glob("*.wal"))


def set_aside(data_dir: Path, label: str) -> None:
    """Move the member's data to `DIR/set-aside-LABEL`, itself a data directory. Acts once for each label."""
    destination = data_dir / f"set-aside-{label}" / "member"
    if destination.exists():
        return
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    destination.parent.mkdir(mode=0o700, exist_ok=True)
    (data_dir / "member").mkdir(exist_ok=True)
    (data_dir / "member").rename(destination)


def inspect_log(data_dir: Path) -> str:
    """Return, as JSON, any obstacle to `commit_log`, and whether the member has a vote. Changes nothing."""
    if not log_files(data_dir):
        return json.dumps({"is_empty": True})
    try:
        try:
            log = _read_log(log_files(data_dir))
        except _DamagedLog:  # A running member may have written during the read.
            log = _read_log(log_files(data_dir))
    except _DamagedLog as error:
        return json.dumps({"damage": str(error)})
    result: dict[str, object] = {"has_vote": log.member_id in log.voters}
    if log.offset and not (data_dir / log.copy_name).exists() and (shortage := _space_shortage(data_dir)):
        result["space_shortage"] = shortage
    return json.dumps(result)


def commit_log(data_dir: Path) -> None:
    """Copy the data, and mark every log entry as committed, as the member would after winning an election.

    `--force-new-cluster` discards the entries above the stored commit index. That index lags: the leader
    acknowledges a write before followers learn of the commit, and etcd does not flush the index by itself. If
    the database has applied a discarded entry, etcd also skips the new entry that reuses its index.
    """
    files = log_files(data_dir)
    if not files:
        raise GtmError(f"{data_dir}: holds no etcd data")
    with files[-1].open("r+b") as last_file:
        _lock(last_file.fileno(), data_dir)
        try:
            log = _read_log(files)
        except _DamagedLog as error:
            raise GtmError(
                f"{error}. No data was changed. A takeover then needs --snapshot FILE or --backup FILE"
            ) from error
        last_index = log.entry.get(_ENTRY_INDEX, 0)
        _copy_member(data_dir, log.copy_name)
        _lock(last_file.fileno(), data_dir)  # Closing any descriptor of a file releases its POSIX lock.
        frame = b""
        if last_index > log.state.get(_STATE_COMMIT, 0):
            term = max(log.state.get(_STATE_TERM, 0), log.entry.get(_ENTRY_TERM, 0))
            state = log.state | {_STATE_TERM: term, _STATE_COMMIT: last_index}
            frame = _state_frame(_encode_numbers(state), log.crc)
        last_file.seek(log.offset)
        last_file.write(frame.ljust(log.torn_bytes, b"\0"))
        last_file.flush()
        sync_to_disk(files[-1])


def _lock(descriptor: int, data_dir: Path) -> None:
    try:
        fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        raise GtmError(f"{data_dir}: another etcd process uses this directory; stop it") from error


def _space_shortage(data_dir: Path) -> str:
    """Explain why a copy of the member's data does not fit, or return an empty string."""
    needed = _size(data_dir / "member") + _RESERVED_BYTES
    free = shutil.disk_usage(data_dir).free + _size(data_dir / _PARTIAL_COPY)
    if free >= needed:
        return ""
    return (
        f"a copy of etcd's data needs {needed / 1e6:.0f} MB of free space, and {data_dir} has "
        f"{free / 1e6:.0f} MB. Enlarge its volume, or delete old original-* and set-aside-* directories there"
    )


def _size(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # A running member deletes old files.
            total += path.stat().st_size if path.suffix != ".tmp" else 0
    return total


def _copy_member(data_dir: Path, name: str) -> None:
    """Copy the member's data to `DIR/NAME`, itself a data directory. Acts once for each name."""
    destination, partial = data_dir / name, data_dir / _PARTIAL_COPY
    if destination.exists():
        return
    shutil.rmtree(partial, ignore_errors=True)
    if shortage := _space_shortage(data_dir):
        raise GtmError(f"{shortage}. No data was changed. A takeover with --snapshot FILE needs no copy")
    try:
        partial.mkdir(mode=0o700)
        for source in (data_dir / "member", *sorted((data_dir / "member").rglob("*"))):
            copy = partial / source.relative_to(data_dir)
            if source.is_dir():
                copy.mkdir(mode=0o700)
            elif source.suffix != ".tmp":  # etcd's preallocated next log file
                shutil.copy(source, copy)
        owner = (data_dir / "member").stat()
        for copy in (*partial.rglob("*"), partial):
            if os.geteuid() == 0:
                os.chown(copy, owner.st_uid, owner.st_gid)
            sync_to_disk(copy)
    except OSError as error:
        shutil.rmtree(partial, ignore_errors=True)
        raise GtmError(
            f"{data_dir}: cannot copy etcd's data: {error.strerror}. No data was changed. Free space, for "
            "example by moving original-* and set-aside-* elsewhere, or take over with --snapshot FILE"
        ) from error
    partial.rename(destination)
    sync_to_disk(data_dir)


@dataclass(slots=True)
class _Log:
    """The end of the log's complete records, with the numeric fields of its last entry and state."""

    offset: int = 0
    torn_bytes: int = 0
    crc: int = 0
    entry: dict[int, int] = field(default_factory=dict)
    state: dict[int, int] = field(default_factory=dict)
    member_id: int = 0
    voters: set[int] = field(default_factory=set)
    """The members that have had a vote. etcd never turns a voter into a learner."""

    @property
    def copy_name(self) -> str:
        return f"original-{self.entry.get(_ENTRY_INDEX, 0)}-{self.crc:08x}"


def _read_log(files: Sequence[Path]) -> _Log:
    """Verify every record. Only the last record of the last file may be incomplete."""
    log = _Log()
    for path in files:
        try:
            _read_file(log, _read_without_padding(path))
        except OSError as error:
            raise _DamagedLog(path, str(error.strerror)) from error
        except (ValueError, DecodeError) as error:
            raise _DamagedLog(path, f"{error} at or before byte {log.offset}") from error
        if not log.offset or (log.torn_bytes and path != files[-1]):
            raise _DamagedLog(path, f"it ends early, at byte {log.offset}")
    return log


def _read_without_padding(path: Path) -> bytes:
    """etcd preallocates 64 MB of zeros. Comparing blocks is much faster than stripping bytes."""
    zeros = bytes(1 << 16)
    with path.open("rb") as file:
        end = 0
        while block := file.read(len(zeros)):
            if not zeros.startswith(block):
                end = file.tell()
        file.seek(0)
        return file.read(end).rstrip(b"\0")


def _read_file(log: _Log, content: bytes) -> None:
    """Add a file's records to `log`. `content` lacks the zeros at the end of the file."""
    log.offset = 0
    codewords: list[int] = []
    while log.offset < len(content):
        start = log.offset + _FRAME_HEADER.size
        header = int.from_bytes(content[log.offset : start], "little")
        length = header % (1 << _LENGTH_BITS)
        end = start + length + -length % 8
        if (end >= len(content) or not header) and _is_torn(content[log.offset :], log, length):
            log.torn_bytes = len(content) - log.offset
            break
        if not length or header != _frame_header(length) or end > len(content) + _SECTOR_BYTES:
            raise ValueError("a record has an invalid length")
        numbers, data = _decode(content[start : start + length].ljust(length, b"\0"), _RECORD_DATA)
        kind, crc = numbers.get(_RECORD_TYPE, 0), numbers.get(_RECORD_CRC, 0)
        if kind != _CRC_RECORD or log.crc:  # etcd deletes old files, so the first checksum is a given.
            codewords.append(_codeword(data, log.crc, crc))
        _apply_record(log, kind, data)
        log.offset, log.crc = end, crc
        if len(codewords) == _RECORDS_PER_CHECK:
            _verify_checksums(codewords)
            codewords.clear()
    _verify_checksums(codewords)


def _apply_record(log: _Log, kind: int, data: bytes) -> None:
    """No checksum covers a record's type, so its content must also fit that type."""
    if kind == _ENTRY:
        log.entry, payload = _decode(data, _ENTRY_DATA)
        if log.entry.get(_ENTRY_TYPE, 0) > _MEMBERSHIP_ENTRY:
            raise ValueError("an entry has an unknown type")
        if log.entry.get(_ENTRY_TYPE) == _MEMBERSHIP_ENTRY:
            _apply_membership_change(log, payload)
    elif kind == _STATE:
        state, payload = _decode(data, _STATE_COMMIT + 1)
        if payload or state.get(_STATE_TERM, 0) < log.state.get(_STATE_TERM, 0):
            raise ValueError("a Raft state is invalid")
        log.state = state
    elif kind == _SNAPSHOT:
        fields = UnknownFieldSet(Empty.FromString(_decode(data, _SNAPSHOT_MEMBERS)[1]))
        for item in (fields[index] for index in range(len(fields))):
            if item.field_number == _MEMBERS_VOTERS and isinstance(item.data, int):
                log.voters.add(item.data)
    elif kind == _METADATA:
        log.member_id = _decode(data, _METADATA_CLUSTER + 1)[0].get(_METADATA_MEMBER, 0)
    elif kind != _CRC_RECORD or data:
        raise ValueError(f"a record has the unexpected type {kind}")


def _apply_membership_change(log: _Log, payload: bytes) -> None:
    change, _ = _decode(payload, _CHANGE_CONTEXT)
    if _CHANGE_MEMBER not in change:
        raise ValueError("a membership change names no member")
    if change.get(_CHANGE_TYPE, 0) == _ADD_VOTER:
        log.voters.add(change[_CHANGE_MEMBER])


def _is_torn(tail: bytes, log: _Log, length: int) -> bool:
    """Return whether the rest of a file is one record that a power failure left partly unwritten."""
    record = tail[_FRAME_HEADER.size :]
    if _FRAME_START.search(record):
        return False
    start = _RECORD_START.match(record)
    if length and start and start[1] != _varint(max(0, length - start.end())):
        return False  # The frame and the record disagree about the length.
    missing_bytes = length - len(record)
    if length and missing_bytes < _SECTOR_BYTES and _is_intact(record.ljust(length, b"\0")[:length], log.crc):
        return False
    sectors = range(-(log.offset % _SECTOR_BYTES), len(tail), _SECTOR_BYTES)
    return missing_bytes > 0 or any(not any(tail[max(0, at) : at + _SECTOR_BYTES]) for at in sectors)


def _is_intact(record: bytes, previous_crc: int) -> bool:
    try:
        numbers, data = _decode(record, _RECORD_DATA)
    except ValueError, DecodeError:
        return False
    return numbers.get(_RECORD_CRC) == _crc32c(data, previous_crc)


def _codeword(data: bytes, previous_crc: int, crc: int) -> int:
    """Return a polynomial that the CRC's generator divides if `crc` is correct."""
    return int.from_bytes(data, "little") ^ previous_crc ^ _CRC_MASK ^ (crc ^ _CRC_MASK) << 8 * len(data)


def _verify_checksums(codewords: Sequence[int]) -> None:
    """A sum of multiples is a multiple, so one division checks many records. Python divides slowly."""
    total = 0
    for shift, codeword in enumerate(reversed(codewords)):
        total ^= codeword << shift  # The shift keeps equal errors from cancelling out.
    if _crc32c(total.to_bytes(total.bit_length() // 8 + 1, "little"), _CRC_MASK) != _CRC_MASK:
        raise ValueError("a checksum does not match")


def _frame_header(length: int) -> int:
    """Records are padded to multiples of eight bytes."""
    padding = -length % 8
    return length | (0x80 | padding) << _LENGTH_BITS if padding else length


def _state_frame(state: bytes, previous_crc: int) -> bytes:
    record = _encode_numbers({_RECORD_TYPE: _STATE, _RECORD_CRC: _crc32c(state, previous_crc)})
    record += _varint(_RECORD_DATA << 3 | 2) + _varint(len(state)) + state
    return _FRAME_HEADER.pack(_frame_header(len(record))) + record + bytes(-len(record) % 8)


def _decode(message: bytes, bytes_field: int) -> tuple[dict[int, int], bytes]:
    """Return a protobuf message's numeric fields by number, and the bytes field that follows them."""
    numbers = {}
    data = b""
    fields = UnknownFieldSet(Empty.FromString(message))
    for index in range(len(fields)):
        item = fields[index]
        number, value = item.field_number, item.data
        if isinstance(value, int) and number < bytes_field:
            numbers[number] = value
        elif isinstance(value, bytes) and number == bytes_field:
            data = value
        else:
            raise ValueError(f"a record has the unknown field {number}")
    return numbers, data


def _encode_numbers(fields: dict[int, int]) -> bytes:
    return b"".join(_varint(number << 3) + _varint(value) for number, value in sorted(fields.items()))


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + _varint(value >> 7)


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (_CASTAGNOLI if crc & 1 else 0)
    return crc


_CRC_TABLE = tuple(map(_crc_of_byte, range(256)))


def _crc32c(data: bytes, previous_crc: int) -> int:
    crc = previous_crc ^ _CRC_MASK
    for byte in data:
        crc = crc >> 8 ^ _CRC_TABLE[crc & 0xFF ^ byte]
    return crc ^ _CRC_MASK


def main() -> None:
    try:
        match sys.argv[1:]:
            case ["commit-log", directory]:
                commit_log(Path(directory))
            case ["inspect-log", directory]:
                sys.stdout.write(inspect_log(Path(directory)))
            case ["set-aside", directory, label]:
                set_aside(Path(directory), label)
            case _:
                sys.exit("usage: commit-log DIR | inspect-log DIR | set-aside DIR LABEL")
    except (GtmError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
