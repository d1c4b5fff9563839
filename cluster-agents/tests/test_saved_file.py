# SPDX-License-Identifier: Apache-2.0
"""A saved file keeps its format, and neither damage nor a failing disk raises an error in its user."""

import hashlib

import pytest
from structlog.testing import capture_logs

from gtm_agent.saved_file import json_file, msgpack_file

PACKED = b"\x91\xa1a"
FORMATS = [
    (lambda path: json_file(path, list[str]), b'["a"]'),
    (lambda path: msgpack_file(path, list[str]), PACKED),
    (lambda path: msgpack_file(path, list[str], checksum=True), hashlib.sha256(PACKED).digest() + PACKED),
]


@pytest.mark.parametrize(("open_file", "content"), FORMATS, ids=["json", "msgpack", "checksum"])
def test_a_file_is_private_and_counts_as_missing_once_it_is_damaged(open_file, content, tmp_path):
    file = open_file(tmp_path / "state" / "file")
    assert file.load() is None
    file.write(["a"])
    assert (file.path.read_bytes(), file.load()) == (content, ["a"])
    assert file.path.stat().st_mode & 0o777 == 0o600
    for damaged in (b"", content[:-1], content[:-2] + b"\xff\xff", b"\x00" + content[1:]):
        file.path.write_bytes(damaged)
        with capture_logs() as logs:
            assert file.load() is None
        assert [line["event"] for line in logs] == ["saved_file_unreadable"]


def test_consecutive_failures_are_logged_once(tmp_path):
    obstacle = tmp_path / "state"
    obstacle.touch()
    file = json_file(obstacle / "file", list[str])
    with capture_logs() as logs:
        assert not file.try_write(["a"])
        assert not file.try_write(["a"])
    assert len(logs) == 1
    obstacle.unlink()
    assert file.try_write(["a"])
