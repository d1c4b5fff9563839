# SPDX-License-Identifier: Apache-2.0
"""Only its owner can read a process's state, whatever the umask and whichever release wrote it."""

import os
from contextlib import closing

import pytest

from gtm.manager.planning.world_cache import WorldFile
from gtm.model.world import World
from gtm.standalone.state_dir import DATABASE, prepare_state_dir
from gtm.store.sqlite_file import SqliteFile


@pytest.fixture(autouse=True)
def _open_umask():
    previous = os.umask(0)
    yield
    os.umask(previous)


def exposed(directory):
    return {path.name for path in directory.iterdir() if path.stat().st_mode & 0o077}


def test_new_state_is_private_in_a_directory_that_is_not(tmp_path):
    tmp_path.chmod(0o755)
    with closing(WorldFile(tmp_path)) as world_file, closing(SqliteFile(tmp_path / DATABASE)):
        world_file.save(World())
        assert {"world", "world.lock", DATABASE} <= {path.name for path in tmp_path.iterdir()}
        assert exposed(tmp_path) == set()


@pytest.mark.parametrize("start", [prepare_state_dir, lambda directory: WorldFile(directory).close()])
def test_a_start_restricts_earlier_state_and_no_other_file(start, tmp_path):
    for name in ("world", "world.corrupt", "demand.db", "demand.db-journal", "state.db-wal", "index.html"):
        (tmp_path / name).touch()
    (tmp_path / "lineage").symlink_to("index.html")
    start(tmp_path)
    assert exposed(tmp_path) == {"index.html", "lineage"}
