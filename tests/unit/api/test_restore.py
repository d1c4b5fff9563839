# SPDX-License-Identifier: Apache-2.0
"""A restore that races with a manager, which publishes its trust bundle as soon as etcd is empty."""

import asyncio

from aiohttp.test_utils import TestClient, TestServer
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.manager.break_glass import BreakGlassBackend
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.waiting import until
from tests.unit.api.test_rollouts import NamedGate

OWN, OTHER = keys.trust("control.test"), keys.trust("partner.test")


class RacingStore(MemoryStore):
    """Publishes a bundle just before the first transaction that writes it."""

    async def commit(self, compares, operations):
        if any(each.key == OWN for each in operations) and not (await self.list(OWN)).entries:
            await super().commit([], [Put(OWN, b"published")])
        return await super().commit(compares, operations)


async def test_a_bundle_published_during_a_restore_stays_and_the_rest_is_restored():
    backend = BreakGlassBackend(RacingStore())
    task = asyncio.create_task(backend.run())
    records = {OWN: "backed up", OTHER: "backed up"}
    backup = {"format": 1, "position": "1.1", "taken_at": 0, "plan_time": 0, "records": records}
    application = api_application(backend, CollectorRegistry(), authenticator=NamedGate(""))
    try:
        await until(lambda: backend.ready)
        async with TestClient(TestServer(application)) as client:
            body = {"backup": backup, "reason": "etcd was lost"}
            response = await client.post("/api/v1/restore", json=body, headers={"X-Caller": "root"})
            assert response.status == 200, await response.text()
            assert (await response.json())["written"] == [OTHER]
    finally:
        await cancel_and_wait(task)
    stored = {entry.key: entry.value for entry in (await backend.store.list("trust/")).entries}
    assert stored == {OWN: b"published", OTHER: b"backed up"}
