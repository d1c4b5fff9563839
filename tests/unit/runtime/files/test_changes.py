# SPDX-License-Identifier: Apache-2.0
"""Noticing changed files, and the programs that are still writing them."""

import os
import time

import pytest

from gtm.runtime.files.changes import MAX_WRITER_WAIT_S, WatchedFiles
from gtm.runtime.files.write_events import WriteEvents


@pytest.fixture
def path(tmp_path):
    (tmp_path / "file").write_text("old")
    return tmp_path / "file"


def test_a_change_is_reported_once_after_its_writer_is_done(path):
    files = WatchedFiles(path)
    assert [files.needs_reload(), files.needs_reload()] == [True, False]
    with path.open("w"):
        assert not files.needs_reload()
    assert [files.needs_reload(), files.needs_reload()] == [True, False]
    path.unlink()
    assert files.needs_reload()


def test_an_idle_writer_does_not_block_new_credentials(path):
    files = WatchedFiles(path)
    files.needs_reload()
    with path.open("w"):
        os.utime(path, (0, time.time() - MAX_WRITER_WAIT_S))
        assert files.needs_reload()


def test_inotify_follows_writes_across_a_rename(path):
    events, staged = WriteEvents(path), path.with_name("staged")
    for _ in range(2):
        assert not events.has_unfinished_write()
        with path.open("w"):
            assert events.has_unfinished_write()
            assert events.has_unfinished_write()
        assert not events.has_unfinished_write()
        with path.open("w"):
            staged.write_text("new")
            staged.replace(path)
            assert not events.has_unfinished_write()
