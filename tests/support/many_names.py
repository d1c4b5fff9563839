# SPDX-License-Identifier: Apache-2.0
"""A witness and a planner with many names on one store. The test sets the witness's results."""

import asyncio
from contextlib import asynccontextmanager

from prometheus_client import CollectorRegistry

from gtm.manager.planning.loop import Planner
from gtm.monitor.witness.loop import WitnessLoop
from gtm.monitor.witness.settings import WitnessTiming
from gtm.policy.load import load_documents
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.follower import Follower
from gtm.store.protocol import Put
from tests.support.standalone import zone
from tests.support.targets import FRA1, FRA2, fleet, results, service
from tests.support.waiting import until


class ManyNames:
    """`cycles` holds each published cycle, and `transactions` the keys of each commit."""

    def __init__(self, store, count, monkeypatch, **planner_options):
        self.cycles, self.transactions = [], []
        self._store, self._services = store, [service(name=f"app{number}") for number in range(count)]
        registry = CollectorRegistry()
        follower = Follower(store, registry=registry)
        self.planner = Planner(
            store,
            follower,
            [self],
            node_name="w-a",
            witness_heartbeat_timeout_s=600,
            registry=registry,
            **planner_options,
        )
        timing = WitnessTiming(lease_ttl_s=600, heartbeat_interval_s=120)
        self._witness = WitnessLoop("w-a", "a", store, None, lambda: follower.world, timing, registry)
        self._votes = {}
        commit = store.commit

        async def record(compares, operations):
            self.transactions.append([operation.key for operation in operations])
            return await commit(compares, operations)

        monkeypatch.setattr(store, "commit", record)
        monkeypatch.setattr(self._witness.checker, "run", asyncio.Event().wait)
        monkeypatch.setattr(self._witness.checker, "votes", lambda: self._votes)

    def publish(self, cycle):
        self.cycles.append(cycle)

    def vote(self, *failing):
        self._votes = {each.service: results(*failing) for each in self._services}
        self._witness.write_soon()

    def lose_primary(self):
        self.cycles.clear()
        self.transactions.clear()
        self.vote(FRA1, FRA2)

    def transactions_with(self, text):
        return sum(any(text in key for key in written) for written in self.transactions)

    async def until_each_name_has(self, field):
        """Wait until this field of the planned state has a record for each name."""
        await until(
            lambda: (
                self.planner.settled and len(getattr(self.planner.cycle.world, field)) == len(self._services)
            )
        )

    @asynccontextmanager
    async def running(self):
        documents = fleet(*load_documents(zone())[0], *self._services, sites="a").documents
        puts = [Put(keys.document(key), codec.encode(each)) for key, each in documents.items()]
        for start in range(0, len(puts), 100):
            await self._store.commit([], puts[start : start + 100])
        self.vote()
        tasks = [asyncio.create_task(each.run()) for each in (self.planner, self._witness)]
        try:
            await self.until_each_name_has("target_votes")
            await self.until_each_name_has("host_owners")
            yield self
        finally:
            await cancel_and_wait(*tasks)
