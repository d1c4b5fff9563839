# SPDX-License-Identifier: Apache-2.0
"""Leader election on every store: there is one leader, which is replaced when it resigns or dies."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StoreUnavailable
from gtm.store import keys
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put, Store
from gtm.store.sqlite import SqliteStore
from tests.support.etcd import patient_store
from tests.support.waiting import until, until_answered

ROLE = "work"


@pytest.fixture(params=["memory", "sqlite", pytest.param("etcd", marks=pytest.mark.integration)])
async def store(request: pytest.FixtureRequest, tmp_path, etcd_prefix) -> AsyncIterator[Store]:
    if request.param != "etcd":
        local = MemoryStore() if request.param == "memory" else SqliteStore(tmp_path / "state.db")
        yield local
        await local.close()
        return
    etcd = request.getfixturevalue("shared_etcd")
    real = patient_store(etcd.endpoints, prefix=etcd_prefix)
    yield real
    await real.close()


def candidate(store: Store, name: str, lease_s: int = 60) -> Election:
    return Election(store, ROLE, name, leading_gauge(CollectorRegistry()), lease_s=lease_s)


async def test_of_two_one_holds_and_both_know_which_and_what_it_says(store: Store) -> None:
    one, two = candidate(store, "one"), candidate(store, "two")
    assert await one.step()
    assert not await two.step()
    assert (one.leading, two.leading) == (True, False)
    one.publish_notes("first", "second")
    assert await one.step()
    assert not await two.step()
    assert two.holder
    assert (two.holder.name, two.holder.notes) == ("one", ("first", "second"))
    assert one.changed.is_set()
    assert not two.changed.is_set()


async def test_who_leaves_hands_over_at_once(store: Store) -> None:
    one, two = candidate(store, "one"), candidate(store, "two")
    running = asyncio.create_task(one.run())
    await until(lambda: one.leading)
    assert not await two.step()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert not one.leading
    assert await two.step()


async def test_a_leader_that_stops_renewing_steps_down_before_another_takes_over(store: Store) -> None:
    one, two = candidate(store, "one", lease_s=1), candidate(store, "two")
    await until_answered(one.step)  # takes the lease
    await until_answered(one.step)  # renews it

    async def taken() -> bool:
        return await two.step()

    await until_answered(taken)
    assert not one.leading
    assert not await one.step()
    assert two.leading


async def test_who_lost_the_key_loses_the_role_and_writes_nothing(store: Store) -> None:
    one = candidate(store, "one")
    assert await one.step()
    await store.commit([], [Put(keys.election(ROLE), b"somebody's", await store.grant(60))])
    one.changed.clear()
    assert not await one.step()
    assert one.changed.is_set()
    (entry,) = (await store.list(keys.election(ROLE))).entries
    assert entry.value == b"somebody's"
    assert one.holder is None
    await store.commit([], [Delete(keys.election(ROLE))])
    assert await one.step()


async def test_roles_are_apart_even_where_one_begins_like_the_other(store: Store) -> None:
    longer = Election(store, f"{ROLE}-2", "two", leading_gauge(CollectorRegistry()))
    assert await longer.step()
    assert await candidate(store, "one").step()


async def test_cut_off_from_the_store_nobody_is_sure_for_long() -> None:
    store = MemoryStore()
    one = candidate(store, "one", lease_s=1)
    assert await one.step()
    store.interrupt()
    with pytest.raises(StoreUnavailable):
        await one.step()
    await until(lambda: not one.leading)
    store.resume()
    running = asyncio.create_task(one.run())
    await until(lambda: one.leading)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await store.close()


async def test_a_key_put_by_hand_stands_in_nobodys_way(store: Store) -> None:
    one, two = candidate(store, "one"), candidate(store, "two")
    for value in (b"{", b'{"name":"somebody","instance":"x"}'):
        await store.commit([], [Put(keys.election(ROLE), value)])
        assert await one.step()
        assert not await two.step()
        assert two.holder
        assert two.holder.name == "one"
