# SPDX-License-Identifier: Apache-2.0
"""No override ends early and each one ends, on real planners that run in virtual time."""

import asyncio
from contextlib import suppress
from functools import partial

from hypothesis import example, given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from gtm.health.overrides import is_unexpired
from gtm.manager.planning.loop import Planner
from gtm.model.document import Witness
from gtm.model.errors import StoreUnavailable
from gtm.model.override import Action, Override
from gtm.model.vote import WitnessHeartbeat
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.epochs import takeover_write
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.plan_time import mark_plan_time
from gtm.store.protocol import Listing, Put
from gtm.store.state_file import dump_world, load_world
from tests.support.virtual_time import run_in_virtual_time

SITES = ("eu", "us")
HOUR_S = 3600
LONGEST_S = 20
ROUNDING_S = 0.02


def now():
    return asyncio.get_running_loop().time()


class UnreliableStore(MemoryStore):
    is_down = False
    latency_s = 0.001

    def reachable(self):
        return not self.is_down

    async def commit(self, compares, operations):
        await asyncio.sleep(self.latency_s)
        if self.is_down:
            raise StoreUnavailable("etcd is unreachable")
        return await super().commit(compares, operations)


class Fleet:
    """One planner at each site. After a takeover by us, eu keeps the old store until it rejoins."""

    def __init__(self):
        self.stores = dict.fromkeys(SITES, UnreliableStore())
        self.skew_s = dict.fromkeys(SITES, 0)
        self.tasks, self.worlds, self.due, self.early_by_s = {}, {}, {}, {}

    def wall_time(self, site):
        return 1.8e9 + now() + self.skew_s[site]

    async def wait(self, seconds):
        await asyncio.sleep(seconds)

    async def step_clocks(self, sites, skew_s):
        self.skew_s |= dict.fromkeys(sites, skew_s)

    async def stop(self, sites):
        await cancel_and_wait(*(task for site in sites for task in self.tasks.pop(site, ())))

    async def power_cut(self, seconds):
        await self.stop(SITES)
        await self.wait(seconds)

    async def restart(self, sites):
        await self.stop(sites)
        for site in sites:
            store, registry = self.stores[site], CollectorRegistry()
            saved = load_world(dump_world(self.worlds[site])) if site in self.worlds else None
            planner = Planner(
                store,
                Follower(store, initial_world=saved, registry=registry),
                (),
                node_name=site,
                witness_heartbeat_timeout_s=15,
                registry=registry,
                wall_clock=partial(self.wall_time, site),
            )
            planner.subscribe(partial(self._observe, site))
            self.tasks[site] = [asyncio.create_task(run) for run in (planner.run(), self._heartbeats(site))]

    async def outage(self, seconds):
        self.stores["us"].is_down = True
        await self.wait(seconds)
        self.stores["us"].is_down = False

    async def slow_store(self, latency_s):
        self.stores["us"].latency_s = latency_s

    async def take_over(self, after_s):
        await self.stop(["us"])
        copy = await self.stores["us"].list()
        await self.wait(after_s)
        store = self.stores["us"] = UnreliableStore()
        store.replace(Listing(copy.entries, copy.revision, copy.cluster_id))
        write = takeover_write(await store.list(), lineage_id=f"at-{now()}", site="us", lost_sites=["eu"])
        await store.commit(write.compares, write.operations)
        await self.restart(["us"])

    async def rejoin(self):
        self.stores["eu"] = self.stores["us"]
        await self.restart(["eu"])

    async def drain(self, seconds):
        """Write directly to the store, as `--break-glass` does also while no planner runs."""
        store, name = self.stores["us"], f"drain-{len(self.due)}"
        self.due[name] = now() + seconds
        at = await mark_plan_time(store, self.wall_time("us"))
        override = Override(
            cluster="eu", action=Action.DRAIN, owner="", reason="", created_at=at, expires_at=at + seconds
        )
        await store.commit([], [Put(keys.override(name), codec.encode(override))])

    async def _heartbeats(self, site):
        store = self.stores[site]
        while True:
            beat = WitnessHeartbeat(instance=site, sequence=int(now()), wall_time_s=self.wall_time(site))
            with suppress(StoreUnavailable):
                await store.commit([], [Put(keys.heartbeat(site), codec.encode(beat))])
            await self.wait(5)

    def _observe(self, site, cycle):
        world = self.worlds[site] = cycle.world
        for name in ended(world):
            if now() < self.due[name] - ROUNDING_S:
                self.early_by_s.setdefault(name, self.due[name] - now())


def ended(world):
    return {name for name, override in world.overrides.items() if not is_unexpired(override, world.clock)}


async def run_history(events):
    fleet = Fleet()
    for site in SITES:
        witness = Witness.model_validate({"metadata": {"name": site}, "spec": {"site": site, "region": site}})
        await fleet.stores[site].commit([], [Put(keys.document(witness.key), codec.encode(witness))])
    for name, *arguments in (*events, ("slow_store", 0.001), ("rejoin",)):
        await getattr(fleet, name)(*arguments)
    for _ in range(LONGEST_S // 2):  # a crash loop
        await fleet.restart(SITES)
        await fleet.wait(4)
    await fleet.stop(SITES)
    return fleet


def event(name, *arguments):
    return st.tuples(st.just(name), *arguments)


SOME_SITES = st.sampled_from([SITES, ("eu",), ("us",)])
DRAINS = event("drain", st.integers(1, LONGEST_S))
FAULTS = st.one_of(
    event("step_clocks", SOME_SITES, st.sampled_from([-8 * HOUR_S, -15, 0, 15, 8 * HOUR_S])),
    event("restart", SOME_SITES),
    event("stop", SOME_SITES),
    event("power_cut", st.sampled_from([12, 3 * HOUR_S])),
    event("outage", st.integers(1, 25)),
    event("slow_store", st.sampled_from([0.001, 0.4, 3])),
    event("take_over", st.integers(1, 25)),
    event("rejoin"),
)
WAITS = event("wait", st.integers(1, 40).map(lambda tenths: tenths / 10))
START = [("restart", SITES), ("wait", 3)]
HISTORIES = st.lists(st.tuples(FAULTS, DRAINS | FAULTS, WAITS), min_size=2, max_size=6).map(
    lambda rounds: [*START, ("drain", LONGEST_S), *(step for steps in rounds for step in steps)]
)


@settings(max_examples=20, deadline=None)
@given(HISTORIES)
@example([("drain", 20)]).via("a store on which no planner has run")
@example([*START, ("wait", 0.1), ("drain", 2), ("wait", 4)]).via("a drain between two ticks")
@example([*START, ("drain", 20), ("step_clocks", SITES, 8 * HOUR_S)]).via("a boot with a wrong clock")
@example([*START, ("power_cut", 3 * HOUR_S), ("take_over", 1), ("wait", 3), ("drain", 20)]).via("a lost site")
@example([*START, ("take_over", 25), ("wait", 3), ("drain", 20)]).via("a site that kept running")
def test_overrides_end_but_never_early_despite_wrong_clocks_and_outages(events):
    fleet = run_in_virtual_time(run_history(events))
    assert not fleet.early_by_s
    for site in SITES:
        assert ended(fleet.worlds[site]) == set(fleet.due)
