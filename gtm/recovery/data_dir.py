# SPDX-License-Identifier: Apache-2.0
"""Prepares the data directory of a stopped etcd member. Never deletes data.

An init container runs it as `python -m gtm.recovery.data_dir commit-log DIR` or `... set-aside DIR LABEL`.
Its source also runs in the images of older releases, so it imports nothing newer from gtm.
"""

import fcntl
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from gtm.files.atomic import sync_to_disk
from gtm.model.errors import GtmError

# Record types and field numbers of etcd's walpb and raftpb, which are the same from 3.4 to 3.6.
_ENTRY, _STATE = 2, 3
_RECORD_TYPE, _RECORD_CRC, _RECORD_DATA = 1, 2, 3
_ENTRY_TERM, _ENTRY_INDEX = 2, 3
_STATE_TERM, _STATE_COMMIT = 1, 3
_CRC_RECORD = 4
_FRAME_HEADER = struct.Struct("<Q")
_LENGTH_BITS = 56
_SECTOR_BYTES = 512
_CASTAGNOLI = 0x82F63B78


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


def commit_log(data_dir: Path) -> None:
    """Mark every entry in the write-ahead log as committed, as the member would after winning an election.

    `--force-new-cluster` discards the entries above the stored commit index. That index lags: the leader
    acknowledges a write before followers learn of the commit, and etcd does not flush the index by itself. If
    the database has applied a discarded entry, etcd also skips the new entry that reuses its index.
    """
    files = log_files(data_dir)
    if not files:
        raise GtmError(f"{data_dir}: holds no etcd data")
    with files[-1].open("r+b") as last_file:
        try:
            fcntl.lockf(last_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            raise GtmError(f"{data_dir}: another etcd process uses this directory; stop it") from error
        content = last_file.read()
        end = _read_log(content)
        # A file starts with the current state, but may have no entry yet.
        entry = end.entry or (_read_log(files[-2].read_bytes()).entry if len(files) > 1 else {})
        if entry.get(_ENTRY_INDEX, 0) <= end.state.get(_STATE_COMMIT, 0):
            return
        term = max(end.state.get(_STATE_TERM, 0), entry[_ENTRY_TERM])
        state = _encode_numbers(end.state | {_STATE_TERM: term, _STATE_COMMIT: entry[_ENTRY_INDEX]})
        torn_bytes = len(content[end.offset :].rstrip(b"\0"))
        last_file.seek(end.offset)
        last_file.write(_state_frame(state, end.crc).ljust(torn_bytes, b"\0"))
        last_file.flush()
        sync_to_disk(files[-1])


@dataclass(slots=True)
class _LogEnd:
    """The end of a log file's complete records, with the numeric fields of its last entry and state."""

    offset: int = 0
    crc: int = 0
    entry: dict[int, int] = field(default_factory=dict)
    state: dict[int, int] = field(default_factory=dict)


def _read_log(content: bytes) -> _LogEnd:
    end = _LogEnd()
    last_by_type = {}
    for record, next_offset in _frames(content):
        # A power failure leaves whole sectors unwritten. etcd itself verifies the other records' checksums.
        may_be_torn = bytes(_SECTOR_BYTES) in record or not any(content[next_offset : next_offset + 8])
        try:
            numbers, data = _decode(record)
            kind, crc = numbers[_RECORD_TYPE], numbers[_RECORD_CRC]
        except (DecodeError, KeyError) as error:
            if may_be_torn:
                break
            raise GtmError(f"etcd's write-ahead log is corrupt at byte {end.offset}") from error
        if may_be_torn and kind != _CRC_RECORD and crc != _crc32c(data, end.crc):
            break
        last_by_type[kind] = data
        end.offset, end.crc = next_offset, crc
    end.entry, _ = _decode(last_by_type.get(_ENTRY, b""))
    end.state, _ = _decode(last_by_type.get(_STATE, b""))
    return end


def _frames(content: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield each record with the offset of the next. Records are padded to multiples of eight bytes."""
    offset = 0
    while (start := offset + _FRAME_HEADER.size) <= len(content):
        length = _FRAME_HEADER.unpack_from(content, offset)[0] % (1 << _LENGTH_BITS)
        offset = start + length + -length % 8
        if not length or offset > len(content):
            return
        yield content[start : start + length], offset


def _state_frame(state: bytes, previous_crc: int) -> bytes:
    record = _encode_numbers({_RECORD_TYPE: _STATE, _RECORD_CRC: _crc32c(state, previous_crc)})
    record += _varint(_RECORD_DATA << 3 | 2) + _varint(len(state)) + state
    padding = -len(record) % 8
    padding_flag = (0x80 | padding) << _LENGTH_BITS if padding else 0
    return _FRAME_HEADER.pack(len(record) | padding_flag) + record + bytes(padding)


def _decode(message: bytes) -> tuple[dict[int, int], bytes]:
    """Return a protobuf message's numeric fields by number, and its only bytes field."""
    numbers = {}
    data = b""
    fields = UnknownFieldSet(Empty.FromString(message))
    for index in range(len(fields)):
        item = fields[index]
        if isinstance(item.data, int):
            numbers[item.field_number] = item.data
        elif isinstance(item.data, bytes):
            data = item.data
    return numbers, data


def _encode_numbers(fields: dict[int, int]) -> bytes:
    return b"".join(_varint(number << 3) + _varint(value) for number, value in sorted(fields.items()))


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + _varint(value >> 7)


def _crc32c(data: bytes, previous_crc: int) -> int:
    crc = previous_crc ^ 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (_CASTAGNOLI if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def main() -> None:
    try:
        match sys.argv[1:]:
            case ["commit-log", directory]:
                commit_log(Path(directory))
            case ["set-aside", directory, label]:
                set_aside(Path(directory), label)
            case _:
                sys.exit("usage: commit-log DIR | set-aside DIR LABEL")
    except (GtmError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
