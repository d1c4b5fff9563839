# SPDX-License-Identifier: Apache-2.0
"""The records of single-active services, on a real etcd with its default limits."""

import asyncio

import pytest

from gtm.manager.break_glass import BreakGlassBackend
from gtm.manager.tasks.single_active import follow_leaders
from gtm.model.ids import ServiceKey
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.fleet_records import WEB, report
from tests.support.waiting import until
from tests.unit.routing.test_single_active import Fleet, service

pytestmark = pytest.mark.integration

NAMES = [f"db-{number}" for number in range(130)]


async def test_a_bulk_change_adopts_and_a_manager_follows_and_cleans_up():
    async with EtcdCluster() as etcd:
        store = patient_store(etcd.endpoints)
        fleet = await Fleet(store).join()
        for name in NAMES:
            key = keys.service_report("us", ServiceKey("shop", name))
            await store.commit([], [Put(key, codec.encode(report("us")))])
        await fleet.apply(*(service(None, name) for name in NAMES))
        await fleet.apply(*(service("manual", name) for name in NAMES))
        assert [record.cluster for record in fleet.world.active.values()] == ["us"] * len(NAMES)

        manager = BreakGlassBackend(store)
        tasks = [asyncio.create_task(manager.run()), asyncio.create_task(follow_leaders(manager))]
        try:
            await fleet.apply(service("healthCheck"), *(service(None, name) for name in NAMES))
            await until(lambda: set(manager.world.active) == {WEB})
            assert manager.world.active[WEB].cluster == "eu"
            await fleet.report(eu=0)
            await until(lambda: manager.world.active[WEB].cluster == "us")
        finally:
            for task in tasks:
                await cancel_and_wait(task)
            await store.close()
