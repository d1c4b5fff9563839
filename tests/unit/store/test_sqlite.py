# SPDX-License-Identifier: Apache-2.0
"""What the SQLite store adds to the store contract: durability, limits, and errors about its file."""

import asyncio
import shutil
import sqlite3
import sys
import threading
from contextlib import aclosing, closing

import pytest

from gtm.model.errors import ConfigError, NotSaved
from gtm.store.protocol import Compare, Delete, DeletePrefix, Listing, Put, RevisionBatch
from gtm.store.sqlite import MAX_HISTORY_REVISIONS, MAX_UNSAVED_REVISIONS, SqliteStore
from tests.support.waiting import until

WRITER = """
import asyncio, pathlib, sys
from gtm.store.protocol import Put
from gtm.store.sqlite import SqliteStore

async def main():
    store = SqliteStore(pathlib.Path(sys.argv[1]))
    for number in range(100_000):
        await store.commit([], [Put("a", b"%d" % number), Put("b", b"%d" % number)])
        print(number, flush=True)

asyncio.run(main())
"""


@pytest.fixture
def path(tmp_path):
    return tmp_path / "state.db"


async def reopened(path) -> Listing:
    store = SqliteStore(path)
    listing = await store.list()
    await store.close()
    return listing


async def after_crash(path) -> Listing:
    """Return what a process would find if this one were killed now."""
    for file in path.parent.glob(f"{path.name}*"):
        shutil.copy(file, file.with_name(f"crashed-{file.name}"))
    return await reopened(path.with_name(f"crashed-{path.name}"))


async def test_lazy_keys_are_rarely_written_and_a_crash_never_lowers_the_revision(path):
    store = SqliteStore(path, write_behind_prefixes=["clock"], rarely_saved_keys=["clock"])

    async def saved_after(*times):
        for time in times:
            await store.commit([], [Put("clock", b"%d" % time)])
        await until(lambda: not store._save_needed.is_set())
        await asyncio.wrap_future(store._thread.submit(int))  # runs after a write that has begun
        saved = await after_crash(path)
        assert saved.revision >= (await store.list()).revision
        return int(saved.entries[0].value)

    assert await saved_after(1) == 1
    assert await saved_after(*range(MAX_UNSAVED_REVISIONS)) == 1
    assert await saved_after(1000) == 1000
    assert await saved_after(1001) == 1000
    await store.commit([], [Put("other", b"")])
    assert await saved_after(1002) == 1001
    store.save_soon()
    assert await saved_after() == 1002
    assert await saved_after(1003) == 1002
    before = await store.list()
    await store.close()
    assert await reopened(path) == before


async def test_a_reopened_store_has_the_same_entries_revisions_and_leases(path):
    store = SqliteStore(path, write_behind_prefixes=["beat"])
    await store.commit([], [Put("a", b"1"), Put("b/1", b""), Put("c", b"\0\xff"), Put("ü", b"2")])
    await store.commit([], [Put("a", b"3"), DeletePrefix("b/"), Delete("ü")])
    lease = await store.grant(600)
    await store.commit([], [Put("beat", b"", lease)])
    before = await store.list()
    await store.close()

    store = SqliteStore(path)
    assert store._leases[lease][0] == 600
    assert await store.list() == before
    assert await store.grant(600) != lease
    await store.revoke(lease)
    committed = await store.commit([Compare("beat", 0)], [Put("d", b"")])
    await store.close()
    assert committed.revision == before.revision + 2
    assert path.stat().st_mode & 0o077 == 0


@pytest.mark.integration
async def test_kill_9_loses_no_acknowledged_commit_and_releases_the_lock(path):
    writer = await asyncio.create_subprocess_exec(sys.executable, "-c", WRITER, path, stdout=-1)
    try:
        lines = [await writer.stdout.readline() for _ in range(20)]
        with pytest.raises(ConfigError, match="in use by another process"):
            SqliteStore(path)
    finally:
        writer.kill()
        rest, _ = await writer.communicate()
    a, b = (int(entry.value) for entry in (await reopened(path)).entries)
    assert a == b >= int([*lines, *rest.split()][-1])


async def test_a_store_that_was_only_read_is_locked_too(path):
    await reopened(path)
    store = SqliteStore(path)
    with pytest.raises(ConfigError, match="in use by another process"):
        SqliteStore(path)
    await store.close()


def run_sql(path, statement):
    with closing(sqlite3.connect(path)) as db:
        db.executescript(statement)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda path: run_sql(path, "PRAGMA user_version = 2"), "format version 2"),
        (lambda path: run_sql(path, "PRAGMA application_id = 7"), "another program's database"),
        (lambda path: path.write_bytes(b"no database" * 1000), "is corrupt"),
        (lambda path: path.write_bytes(path.read_bytes()[:9000]), "is corrupt"),
        (lambda path: path.write_bytes(path.read_bytes().replace(b"drain", b"brain")), "wrong checksum"),
    ],
)
async def test_an_unusable_file_is_reported_and_left_alone(path, damage, message):
    store = SqliteStore(path)
    await store.commit([], [Put("a", b"drain"), Put("b", bytes(50_000))])
    await store.close()
    damage(path)
    before = path.read_bytes()
    with pytest.raises(ConfigError, match=message):
        SqliteStore(path)
    assert path.read_bytes() == before


async def test_a_full_disk_is_reported_stops_no_vote_and_loses_nothing_once_there_is_space(path):
    store = SqliteStore(path, write_behind_prefixes=["votes/"])
    store._file._db.execute("PRAGMA max_page_count = 10").fetchall()
    with pytest.raises(NotSaved, match=r"the disk is full.*is in effect"):
        await store.commit([], [Put("override", bytes(100_000))])
    await store.commit([], [Put("votes/a", b"down")])
    assert store.reachable()
    assert "the disk is full" in store.save_error

    await asyncio.wrap_future(
        store._thread.submit(store._file._db.executescript, "PRAGMA max_page_count=999")
    )
    await until(lambda: not store.save_error)
    await store.close()
    assert [entry.key for entry in (await reopened(path)).entries] == ["override", "votes/a"]


async def test_a_change_is_not_reported_as_saved_to_a_deleted_file(path):
    store = SqliteStore(path, write_behind_prefixes=["votes/"])
    path.unlink()
    with pytest.raises(NotSaved, match=r"was deleted or moved.*is in effect"):
        await store.commit([], [Put("override", b"")])
    await store.commit([], [Put("votes/a", b"down")])
    assert [entry.key for entry in (await store.list()).entries] == ["override", "votes/a"]
    await store.close()


async def test_a_hung_disk_delays_only_the_commits_that_wait_for_it(path):
    store, disk = SqliteStore(path, write_behind_prefixes=["votes/"]), threading.Event()
    store._thread.submit(disk.wait, 60)
    async with aclosing(store.follow()) as items:
        await anext(items)
        drain = asyncio.create_task(store.commit([], [Put("override", b"")]))
        await anext(items)
        await store.commit([], [Put("votes/a", b"down")])
        assert (await anext(items)).changes[0].key == "votes/a"
    assert not drain.done()
    disk.set()
    await drain
    await store.close()


async def test_history_and_file_stay_bounded(path):
    store = SqliteStore(path, write_behind_prefixes=[""])
    await store.commit([], [Put("large", bytes(3_000_000))])
    for number in range(3 * MAX_HISTORY_REVISIONS):
        last = await store.commit([], [Put("clock", b"%d" % number)])
    for after, kind in (
        (last.revision - MAX_HISTORY_REVISIONS - 1, Listing),
        (last.revision - 100, RevisionBatch),
    ):
        async with aclosing(store.follow(after_revision=after)) as items:
            assert isinstance(await anext(items), kind)
    await store.commit([], [Delete("large")])
    await store.close()
    assert sum(file.stat().st_size for file in path.parent.iterdir()) < 100_000
