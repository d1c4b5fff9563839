# SPDX-License-Identifier: Apache-2.0
"""The world on disk: whole or set aside, one process at a time, no younger than what is in it."""

import asyncio
import hashlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.manager.planning.world_cache import WorldFile, WorldSaver, same_content
from gtm.model.errors import ConfigError
from gtm.model.world import World
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.fold import fold_batch, fold_listing
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Entry, Listing, Put, StoreKeyChange
from gtm.store.state_file import without_signals
from tests.support.following import Seen
from tests.support.records import cluster, examples, heartbeat
from tests.support.waiting import until

NO_SUBSTANCE = {
    "clusters/eu-1/signals/3",
    keys.CLOCK,
    keys.EPOCH,
    keys.CONFIRM,
    keys.OVERRIDES_REVISION,
    keys.election("publisher"),
}


def _world() -> World:
    entries = tuple(
        Entry(key, codec.encode(record), number)
        for number, (key, record) in enumerate(sorted(examples().items()), start=1)
    )
    return without_signals(fold_listing(World(), Listing(entries, 100, 17_000_000_000_000_000_001)))


@pytest.fixture
def file(tmp_path: Path) -> Iterator[WorldFile]:
    made = WorldFile(tmp_path / "state")
    yield made
    made.close()


def test_a_world_comes_back_as_it_was(file: WorldFile, tmp_path: Path) -> None:
    assert file.load() is None
    file.save(_world())
    saved = file.load()
    assert saved is not None
    assert saved.world == _world()
    assert saved.age_s < 60
    assert sorted(path.name for path in (tmp_path / "state").iterdir()) == ["world", "world.lock"]


def test_the_age_is_the_files(file: WorldFile, tmp_path: Path) -> None:
    file.save(_world())
    then = time.time() - 1000
    os.utime(tmp_path / "state" / "world", (then, then))
    saved = file.load()
    assert saved is not None
    assert 1000 <= saved.age_s < 1060


@pytest.mark.parametrize("damage", ["cut", "flip", "empty", "other"])
def test_a_corrupt_file_is_set_aside(file: WorldFile, tmp_path: Path, damage: str) -> None:
    file.save(_world())
    path = tmp_path / "state" / "world"
    data = path.read_bytes()
    path.write_bytes(
        {"cut": data[:-10], "flip": data[:-10] + b"x" + data[-9:], "empty": b"", "other": b"\0" * 99}[damage]
    )
    damaged = path.read_bytes()
    assert file.load() is None
    assert not path.exists()
    assert (tmp_path / "state" / "world.corrupt").read_bytes() == damaged
    file.save(_world())
    assert file.load() is not None


def test_a_record_of_another_release_costs_only_itself(file: WorldFile, tmp_path: Path) -> None:
    file.save(_world())
    path = tmp_path / "state" / "world"
    _, _, body = path.read_bytes().partition(b"\n")
    body = body.replace(b'\\"strategy\\":\\"weighted\\"', b'\\"strategy\\":\\"by-moonlight\\"')
    path.write_bytes(f"gtm-world 1 {hashlib.sha256(body).hexdigest()}\n".encode() + body)
    saved = file.load()
    assert saved is not None
    assert list(saved.world.rejected) == ["config/globalservice/shop/web"]
    assert saved.world.clusters() == _world().clusters()
    assert not saved.world.global_services()


def test_a_file_that_cant_be_read_is_no_reason_not_to_start(file: WorldFile, tmp_path: Path) -> None:
    (tmp_path / "state" / "world").mkdir()
    assert file.load() is None


def test_one_process_has_a_folder(file: WorldFile, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="another process uses it"):
        WorldFile(tmp_path / "state")
    file.close()
    WorldFile(tmp_path / "state").close()


def test_time_and_beats_are_no_substance() -> None:
    world = _world()
    beat = codec.encode(heartbeat(2))
    later = fold_batch(
        world,
        [StoreKeyChange(keys.CLOCK, b"99.0", 101), StoreKeyChange(keys.heartbeat("eu-1"), beat, 101)],
        101,
    )
    assert later != world
    assert same_content(world, later)


@pytest.mark.parametrize("key", sorted(examples().keys() - NO_SUBSTANCE))
def test_everything_else_is(key: str) -> None:
    world = _world()
    assert not same_content(world, fold_batch(world, [StoreKeyChange(key, None, 101)], 101))


def test_a_value_that_cant_be_read_is_substance() -> None:
    world = _world()
    assert not same_content(world, fold_batch(world, [StoreKeyChange(keys.CLOCK, b"{", 101)], 101))


async def _until_saved(path: Path, was: int) -> None:
    await until(lambda: path.exists() and path.stat().st_mtime_ns != was)


async def test_an_operators_change_is_saved_before_the_next_check(file: WorldFile) -> None:
    store, registry = MemoryStore(), CollectorRegistry()
    follower = Follower(store, registry=registry)
    saver = WorldSaver(file, follower, registry, check_interval_s=3600)
    tasks = [asyncio.create_task(follower.run(Seen())), asyncio.create_task(saver.run())]
    try:
        for name in ("eu", "us"):
            await store.commit([], [Put(f"config/cluster/_/{name}", codec.encode(cluster(name)))])
            await until(lambda name=name: (saved := file.load()) and name in saved.world.clusters())
    finally:
        await cancel_and_wait(*tasks)


async def test_a_change_is_saved_soon_and_the_last_one_on_the_way_out(
    file: WorldFile, tmp_path: Path
) -> None:
    store, seen, registry = MemoryStore(), Seen(), CollectorRegistry()
    follower = Follower(store, registry=registry)
    following = asyncio.create_task(follower.run(seen))
    saving = asyncio.create_task(WorldSaver(file, follower, registry, check_interval_s=0.5).run())
    path = tmp_path / "state" / "world"
    await store.commit([], [Put("config/cluster/_/eu", codec.encode(cluster("eu")))])
    await _until_saved(path, 0)
    mark = path.stat().st_mtime_ns
    await store.commit([], [Put("config/cluster/_/us", codec.encode(cluster("us")))])
    await seen.until(lambda world: "us" in world.clusters())
    saving.cancel()
    await asyncio.gather(saving, return_exceptions=True)
    assert path.stat().st_mtime_ns != mark
    saved = file.load()
    assert saved is not None
    assert set(saved.world.clusters()) == {"eu", "us"}
    following.cancel()
    await asyncio.gather(following, return_exceptions=True)


async def test_time_alone_is_saved_on_the_way_out(file: WorldFile, tmp_path: Path) -> None:
    store, seen, registry = MemoryStore(), Seen(), CollectorRegistry()
    follower = Follower(store, registry=registry)
    following = asyncio.create_task(follower.run(seen))
    saving = asyncio.create_task(WorldSaver(file, follower, registry, check_interval_s=0.01).run())
    await store.commit([], [Put("config/cluster/_/eu", codec.encode(cluster("eu")))])
    await _until_saved(tmp_path / "state" / "world", 0)
    await store.commit([], [Put(keys.CLOCK, codec.encode(5.0))])
    await seen.until(lambda world: world.clock == 5.0)
    saving.cancel()
    await asyncio.gather(saving, return_exceptions=True)
    saved = file.load()
    assert saved is not None
    assert saved.world.position == follower.world.position
    following.cancel()
    await asyncio.gather(following, return_exceptions=True)


async def test_what_is_held_while_the_store_is_away_gets_no_younger(file: WorldFile, tmp_path: Path) -> None:
    file.save(_world())
    path = tmp_path / "state" / "world"
    mark = path.stat().st_mtime_ns
    store, registry = MemoryStore(), CollectorRegistry()
    store.interrupt()
    follower = Follower(store, initial_world=_world(), registry=registry)
    saver = WorldSaver(file, follower, registry, check_interval_s=0.01, refresh_interval_s=0.0)
    saving = asyncio.create_task(saver.run())
    with pytest.raises(TimeoutError):
        await until(lambda: path.stat().st_mtime_ns != mark, deadline_s=0.5)
    saving.cancel()
    await asyncio.gather(saving, return_exceptions=True)
    assert path.stat().st_mtime_ns == mark


async def test_a_full_disk_is_metered_and_tried_again(file: WorldFile, tmp_path: Path) -> None:
    blocked = tmp_path / "state" / "world.new"
    blocked.mkdir()
    store, seen, registry = MemoryStore(), Seen(), CollectorRegistry()
    follower = Follower(store, registry=registry)
    following = asyncio.create_task(follower.run(seen))
    saving = asyncio.create_task(WorldSaver(file, follower, registry, check_interval_s=0.01).run())
    await until(lambda: bool(registry.get_sample_value("gtm_planner_state_save_failures_total")))
    blocked.rmdir()
    await _until_saved(tmp_path / "state" / "world", 0)
    for task in (saving, following):
        task.cancel()
    await asyncio.gather(saving, following, return_exceptions=True)
