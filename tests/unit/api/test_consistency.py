# SPDX-License-Identifier: Apache-2.0
"""A request sees the changes before it, also on a manager whose watch is behind."""

import asyncio
import time
from contextlib import aclosing, asynccontextmanager

import pytest
from aiohttp.test_utils import TestClient, TestServer
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.client import ApiClient
from gtm.cli.commands.traffic.override_scope import fetch_overrides
from gtm.manager.break_glass import BreakGlassBackend
from gtm.model.errors import RecordError, StoreUnavailable
from gtm.model.vote import WitnessHeartbeat
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.integration.dashboard import fleet
from tests.support.standalone import zone
from tests.support.waiting import until
from tests.unit.api.test_rollouts import FORCED, Api, NamedGate

DRAIN = {"cluster": "eu", "action": "drain", **FORCED}
WALL_TIME_S = 1.8e9
MANY_ZONES = "".join(zone(f"zone{number}") for number in range(130))


class LaggingStore(MemoryStore):
    """After `lag`, its watch delivers nothing until the store is read with `resume_on_read` set."""

    reads = "work"

    def __init__(self):
        super().__init__()
        self._delivering = asyncio.Event()
        self._delivering.set()
        self.resume_on_read = False

    def lag(self):
        self._delivering.clear()

    async def list(self, *arguments, **options):
        if self.reads == "fail":
            raise StoreUnavailable("etcd is unreachable")
        if self.reads == "hang":
            await asyncio.Event().wait()
        if self.resume_on_read:
            self._delivering.set()
        return await super().list(*arguments, **options)

    async def follow(self, *arguments, **options):
        async with aclosing(super().follow(*arguments, **options)) as items:
            async for item in items:
                await self._delivering.wait()
                yield item


class LimitedStore(MemoryStore):
    """Has etcd's default limit of operations, above which a change is written in steps."""

    async def commit(self, compares, operations):
        if len(operations) > 128:
            raise RecordError("too many operations in txn request")
        return await super().commit(compares, operations)


@asynccontextmanager
async def manager(store):
    backend = BreakGlassBackend(store)
    task = asyncio.create_task(backend.run())
    try:
        await until(lambda: backend.ready)
        application = api_application(backend, CollectorRegistry(), authenticator=NamedGate(""))
        async with TestClient(TestServer(application)) as client:
            yield Api(client, backend)
    finally:
        await cancel_and_wait(task)


@pytest.fixture
async def api():
    async with manager(LaggingStore()) as api:
        await api.loaded(*fleet.steady())
        yield api


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (("POST", "overrides", DRAIN), ("DELETE", "overrides", DRAIN)),
        (("POST", "overrides", DRAIN), ("POST", "overrides", {**DRAIN, "cluster": "us"})),
        (
            ("POST", "documents", {"text": zone("new")}),
            ("DELETE", "documents", {"documents": [["DnsZone", "", "new"]], **FORCED}),
        ),
    ],
)
async def test_a_change_sees_the_change_before_it(api, first, second):
    api.store.lag()
    await api.ask(*first, by="root")
    api.store.resume_on_read = True
    await api.ask(*second, by="root")


async def test_a_change_that_the_state_does_not_hold_delays_no_later_change(api):
    await api.ask("POST", "overrides/lock", {"reason": "freeze"})
    await api.ask("DELETE", "overrides/lock", {"reason": "thaw"})


@pytest.mark.parametrize("reads", ["fail", "hang"])
async def test_reads_and_dry_runs_use_the_last_state_without_etcd(api, reads):
    api.store.reads = reads
    clusters, dry_run = await asyncio.gather(
        api.ask("GET", "clusters"), api.ask("POST", "documents", {"text": zone("new"), "dry_run": True})
    )
    assert clusters
    assert dry_run["changes"] == ["added DnsZone/new"]


async def test_without_etcd_a_change_is_not_decided_from_old_state(api):
    api.store.lag()
    await api.ask("POST", "overrides", DRAIN, by="root")
    api.store.reads = "fail"
    response = await api.client.delete("/api/v1/overrides", json=DRAIN, headers={"X-Caller": "root"})
    assert (response.status, "Retry-After" in response.headers) == (503, True)
    assert "Nothing was changed" in await response.text()


async def test_the_read_before_a_removal_skips_a_manager_with_old_state(api):
    await api.ask("POST", "overrides", DRAIN, by="root")
    async with manager(LaggingStore()) as returned:
        returned.store.reads = "fail"
        addresses = [f"127.0.0.1:{each.client.port}" for each in (returned, api)]
        async with ApiClient(addresses, None) as client:
            client._session.headers["X-Caller"] = "root"
            assert await fetch_overrides(client, ["eu"]) == []
            assert len(await fetch_overrides(client, ["eu"], must_be_current=True)) == 1


async def test_a_large_change_is_rolled_back_after_its_keys_were_copied_to_a_new_store():
    old, new = LimitedStore(), LimitedStore()
    for _ in range(500):
        await old.commit([], [Put("unrelated", b"")])
    async with manager(old) as api:
        await api.ask("POST", "documents", {"text": MANY_ZONES})
        assert len(await api.ask("GET", "documents")) == 130
    entries = (await old.list()).entries
    for entry in entries:
        if entry.key != "epoch":
            await new.commit([], [Put(entry.key, entry.value)])
    async with manager(new) as api:
        await api.ask("POST", "rollback", {"record": 1, **FORCED}, by="root")
    assert not (await new.list("config/")).entries


async def test_a_break_glass_drain_counts_from_stopped_plan_time_and_has_the_current_date(api):
    heartbeat = WitnessHeartbeat(instance="one", sequence=1, wall_time_s=WALL_TIME_S)
    await api.loaded(Put(keys.heartbeat("m1"), codec.encode(heartbeat)))
    started_s = time.time()
    await api.ask("POST", "overrides", {**DRAIN, "for_s": 600}, by="root")
    await until(lambda: bool(api.backend.world.overrides))
    world = api.backend.world
    [override] = world.overrides.values()
    assert override.expires_at == world.clock + 600 == pytest.approx(700)
    assert started_s - 1 < world.calendar.unix_time(override.created_at) < time.time() + 1
