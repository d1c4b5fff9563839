# SPDX-License-Identifier: Apache-2.0
"""The audit log's hash chain detects tampering."""

import pytest

from gtm.control.writes.audit_log import (
    HEAD,
    AuditLogHead,
    check_chain,
    head_after_break,
    is_behind,
    next_records,
    read_head,
)


def _log(count: int) -> dict[str, bytes]:
    stored: dict[str, bytes] = {}
    head = AuditLogHead()
    for number in range(count):
        stored |= {put.key: put.value for put in next_records(head, {"who": "ann", "number": number})}
        head = read_head(stored[HEAD], 1)
    return stored


def _check(stored: dict[str, bytes]) -> list[str]:
    return check_chain(sorted(stored.items()))


def test_an_intact_chain_passes_the_check() -> None:
    assert _check({}) == []
    assert _check(_log(1)) == []
    stored = _log(5)
    assert sorted(stored) == [*(f"audit/{number:012d}" for number in range(1, 6)), HEAD]
    assert _check(stored) == []


def test_the_chain_stays_valid_after_its_oldest_records_are_pruned() -> None:
    stored = _log(5)
    del stored["audit/000000000001"], stored["audit/000000000002"]
    assert _check(stored) == []


@pytest.mark.parametrize("number", [1, 3, 5])
def test_an_altered_record_is_detected(number: int) -> None:
    stored = _log(5)
    key = f"audit/{number:012d}"
    stored[key] = stored[key].replace(b"ann", b"bob")
    assert len(_check(stored)) == 1


def test_a_missing_record_is_detected() -> None:
    stored = _log(5)
    del stored["audit/000000000003"]
    assert _check(stored) == ["between audit/000000000002 and audit/000000000004: records are missing"]
    stored = _log(5)
    del stored["audit/000000000005"]
    assert _check(stored) == ["audit/000000000005: is missing"]


def test_a_missing_head_record_is_detected() -> None:
    stored = _log(3)
    del stored[HEAD]
    assert _check(stored) == [f"{HEAD}: is missing, so the end of the log can't be checked"]


def test_a_record_newer_than_the_head_is_detected() -> None:
    stored = _log(3)
    stored["audit/000000000009"] = b"{}"
    assert _check(stored) == ["audit/000000000009: is beyond the end of the log"]


def test_a_key_that_is_not_an_audit_record_is_detected() -> None:
    assert _check(_log(2) | {"audit/note": b"{}"}) == ["audit/note: is not an audit record"]


def test_a_record_written_after_an_unreadable_head_is_reported_as_a_break() -> None:
    stored = _log(2)
    stored |= {
        put.key: put.value for put in next_records(head_after_break("audit/000000000002", 1), {"who": "ann"})
    }
    assert _check(stored) == [
        "audit/000000000003: doesn't follow the record before it; one of them was altered"
    ]
    assert head_after_break("", 1).last_sequence == 0


@pytest.mark.parametrize("value", [b"", b"{", b"[1]", b'["x", "y"]'])
def test_an_unreadable_head_is_detected(value: bytes) -> None:
    assert len(_check(_log(2) | {HEAD: value})) == 1


def test_a_head_older_than_the_last_record_is_detected() -> None:
    assert is_behind(AuditLogHead(last_sequence=7), "audit/000000000009")
    assert not is_behind(AuditLogHead(last_sequence=9), "audit/000000000009")
    assert not is_behind(AuditLogHead(), "")
