# SPDX-License-Identifier: Apache-2.0
"""A replacement is complete or leaves the old files, with the requested modes and no temporary file."""

import pytest

from gtm.runtime.files.atomic import replace_file, replace_files, replacing


def contents(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.is_file()}


def test_a_failed_write_keeps_the_old_file(tmp_path):
    def write_half():
        with replacing(tmp_path / "state", "state.new") as temporary:
            temporary.write_bytes(b"ne")
            raise OSError("disk full")

    (tmp_path / "state").write_bytes(b"old")
    with pytest.raises(OSError, match="disk full"):
        write_half()
    assert contents(tmp_path) == {"state": b"old"}


def test_a_symlink_is_replaced_by_a_file_of_the_exact_mode(tmp_path):
    (tmp_path / "target").write_bytes(b"old")
    (tmp_path / "link").symlink_to("target")
    replace_file(tmp_path / "link", b"new", 0o666)
    assert contents(tmp_path) == {"target": b"old", "link": b"new"}
    assert (tmp_path / "link").lstat().st_mode & 0o777 == 0o666


@pytest.mark.parametrize("names", [("a", "missing/b"), ("missing/b", "a")])
def test_no_file_is_replaced_unless_all_were_written(tmp_path, names):
    with pytest.raises(FileNotFoundError):
        replace_files([(tmp_path / name, b"new", 0o600) for name in names])
    assert contents(tmp_path) == {}


def test_files_are_renamed_in_order_until_one_fails(tmp_path):
    (tmp_path / "b").mkdir()
    with pytest.raises(IsADirectoryError):
        replace_files([(tmp_path / name, b"new", 0o600) for name in "abc"])
    assert contents(tmp_path) == {"a": b"new"}
