# SPDX-License-Identifier: Apache-2.0
import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StoreUnavailable
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.model.vote import WitnessHeartbeat
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease, TakenOver
from gtm.store.codec import decode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Listing, Put

KEY = "witnesses/eu/heartbeat"


def tenure(store: MemoryStore) -> HeartbeatLease:
    return HeartbeatLease("eu", store, 15, CollectorRegistry())


async def heartbeat(store: MemoryStore) -> WitnessHeartbeat | None:
    entries = (await store.list(KEY)).entries
    record = decode(KEY, entries[0].value) if entries else None
    assert record is None or isinstance(record, WitnessHeartbeat)
    return record


async def test_the_first_write_creates_the_heartbeat_and_later_writes_leave_it_unchanged() -> None:
    store = MemoryStore()
    eu = tenure(store)
    await eu.write([Put("clusters/eu/profile", b"1")])
    first = await heartbeat(store)
    assert first is not None
    assert (first.instance, first.sequence) == (eu.instance, 1)
    await eu.write([Put("clusters/eu/profile", b"2")])
    again = await heartbeat(store)
    assert again == first
    await eu.beat()
    await eu.write([Put("clusters/eu/profile", b"3")])
    entries = {entry.key: entry for entry in (await store.list("")).entries}
    assert entries["clusters/eu/profile"].value == b"3"
    assert entries[KEY].lease
    await store.close()


async def test_a_paused_old_agent_cannot_write_after_a_takeover() -> None:
    store = MemoryStore()
    old, new = tenure(store), tenure(store)
    await old.beat()
    await new.beat()
    assert new.previous is not None
    assert new.previous.instance == old.instance
    for attempt in (old.write([Put("clusters/eu/profile", b"old")]), old.beat()):
        with pytest.raises(TakenOver):
            await attempt
    assert old.taken_over
    await new.write([Put("clusters/eu/profile", b"new")])
    assert (await store.list("clusters/")).entries[0].value == b"new"
    await store.close()


async def test_a_lost_lease_is_replaced() -> None:
    store = MemoryStore()
    eu = tenure(store)
    await eu.beat()
    await store.revoke((await store.list(KEY)).entries[0].lease)
    assert await heartbeat(store) is None
    await eu.write([Put("clusters/eu/profile", b"1")])
    found = await heartbeat(store)
    assert found is not None
    assert found.instance == eu.instance
    assert eu.claim_count == 2
    await store.close()


async def test_restoring_an_older_backup_is_not_mistaken_for_a_takeover() -> None:
    store = MemoryStore()
    before = tenure(store)
    await before.beat()
    backup = await store.list("")
    now = tenure(store)
    await now.beat()
    store.replace(Listing(backup.entries, backup.revision, cluster_id=2))
    await now.write([Put("clusters/eu/profile", b"1")])
    found = await heartbeat(store)
    assert found is not None
    assert found.instance == now.instance
    await store.close()


async def test_a_write_to_a_wiped_store_recreates_the_heartbeat() -> None:
    store = MemoryStore()
    eu = tenure(store)
    await eu.beat()
    store.replace(Listing((), 1, cluster_id=7))
    await eu.write([Put("clusters/eu/profile", b"1")])
    assert await heartbeat(store) is not None
    await store.close()


async def test_a_heartbeat_raises_while_the_store_is_unreachable_and_succeeds_afterwards() -> None:
    store = MemoryStore()
    eu = tenure(store)
    await eu.beat()
    store.interrupt()
    with pytest.raises(StoreUnavailable):
        await eu.beat()
    store.resume()
    await eu.beat()
    found = await heartbeat(store)
    assert found is not None
    assert found.sequence == 2
    await store.close()


async def test_the_heartbeat_stores_the_kind_of_each_alert() -> None:
    store = MemoryStore()
    lease = tenure(store)
    lease.task_alerts = lambda: [Problem("plain"), Problem("typed", kind=AlertKind.GEOIP_FILE)]
    await lease.beat()
    stored = await heartbeat(store)
    assert stored is not None
    assert (stored.task_alerts, stored.task_alert_kinds) == (("plain", "typed"), ("other", "geoip-file"))
    await store.close()
