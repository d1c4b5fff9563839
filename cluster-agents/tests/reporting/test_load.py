# SPDX-License-Identifier: Apache-2.0
"""Demand from gateways' load reports: smoothed, summed, said when it has moved, and never lost by silence."""

import asyncio
import math
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from gtm.model.ids import ServiceKey
from gtm.model.report import LoadReport, ServiceLoad
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.store import keys
from gtm.store.codec import decode, encode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.xds.server.load_reports import GatewayLoad
from gtm_agent.reporting.etcd_writer import ReportPublisher
from gtm_agent.reporting.load import (
    REPORT_INTERVAL_S,
    LoadTracker,
    RatesByServiceAndSource,
    rates_by_source,
    rates_changed,
    shard_load_reports,
    smooth_rate,
    sum_rates,
    update_rates,
)

EU = "cluster:eu"
WEB_KEY = ServiceKey("shop", "web")
WEB, CART = (WEB_KEY, EU), (ServiceKey("shop", "cart"), EU)
NONSENSE = b"nonsense"
rates = st.floats(0, 1e9)


def load(interval_s: float = 5.0, /, **by_name: float) -> GatewayLoad:
    return GatewayLoad(
        interval_s=interval_s,
        total_rps_by_service={ServiceKey("shop", name): rate for name, rate in by_name.items()},
    )


@given(rates, rates, st.floats(0, 1e6))
def test_smoothing_stays_between_before_and_sample(before: float, sample: float, elapsed_s: float) -> None:
    after = smooth_rate(before, sample, elapsed_s)
    low, high = min(before, sample), max(before, sample)
    assert low - 1e-6 * high <= after <= high * (1 + 1e-6)


@given(st.floats(0, 1e6), st.floats(0, 1e6), st.floats(0.1, 100), st.floats(0.1, 100))
def test_smoothing_does_not_depend_on_how_time_is_cut(
    before: float, sample: float, first_s: float, second_s: float
) -> None:
    at_once = smooth_rate(before, sample, first_s + second_s)
    in_two = smooth_rate(smooth_rate(before, sample, first_s), sample, second_s)
    assert math.isclose(at_once, in_two, rel_tol=1e-6, abs_tol=1e-6)


def test_smoothing_follows_fast_up_and_slowly_down() -> None:
    assert math.isclose(smooth_rate(0.0, 100.0, 30.0), 100 * (1 - 1 / math.e))
    assert math.isclose(smooth_rate(100.0, 0.0, 300.0), 100 / math.e)
    assert smooth_rate(None, 42.0, 5.0) == 42.0
    assert smooth_rate(7.0, 42.0, -1.0) == 7.0


def test_a_gateways_first_report_counts_at_once_and_a_later_service_ramps() -> None:
    first = update_rates(None, {WEB: 50.0}, 5.0)
    assert first == {WEB: 50.0}
    second = update_rates(first, {WEB: 50.0, CART: 30.0}, 5.0)
    assert second[WEB] == 50.0
    assert 0 < second[CART] < 5.0
    assert update_rates(second, {CART: 0.0}, 5.0).keys() == {CART}, "a withdrawn service is gone"


def test_client_demand_is_subtracted_from_the_clusters_own_demand() -> None:
    sample = GatewayLoad(
        interval_s=5.0,
        total_rps_by_service={WEB_KEY: 10.0, CART[0]: 2.0},
        public_rps_by_locality={(WEB_KEY, "near"): 6.0, (WEB_KEY, "rest"): 1.0, (CART[0], "rest"): 2.5},
    )
    assert rates_by_source(sample, EU) == {
        WEB: 3.0,
        (WEB_KEY, "clients:near"): 6.0,
        (WEB_KEY, "clients:rest"): 1.0,
        CART: 0.0,  # read a moment apart, never less than nothing
        (CART[0], "clients:rest"): 2.5,
    }
    assert rates_by_source(load(web=7.0), EU) == {WEB: 7.0}, "a gateway that doesn't tell them apart"


def test_a_total_sums_gateways_and_leaves_nothing_out_but_nothing() -> None:
    parts = [{WEB: 10.0, CART: 0.0001}, {WEB: 5.0}]
    assert sum_rates(parts, {}) == {WEB: 15.0}
    assert sum_rates(parts, {WEB: 20.0, CART: 3.0}) == {CART: 3.0, WEB: 20.0}


def test_ten_percent_is_worth_a_write() -> None:
    assert not rates_changed({WEB: 10.0}, {WEB: 10.9})
    assert rates_changed({WEB: 10.0}, {WEB: 11.1})
    assert rates_changed({WEB: 10.0}, {})
    assert rates_changed({}, {WEB: 1.0})
    assert not rates_changed({WEB: 0.05}, {WEB: 0.1}), "the noise of nearly nothing isn't"


def test_shards_hold_a_hundred_rows_each() -> None:
    many: RatesByServiceAndSource = {(ServiceKey("shop", f"s{number:03}"), EU): 1.0 for number in range(250)}
    found = shard_load_reports(many)
    assert [len(report.loads) for report in found.values()] == [100, 100, 50]
    assert found["2"].loads[-1] == ServiceLoad(
        service="shop/s249", source="cluster:eu", requests_per_second=1.0
    )
    assert shard_load_reports({}) == {}


@asynccontextmanager
async def speaking(store: MemoryStore, book: LoadTracker) -> AsyncIterator[None]:
    """The book over a real publisher, open from the start."""
    registry = CollectorRegistry()
    publisher = ReportPublisher("eu", store, HeartbeatLease("eu", store, 15, registry), registry)
    task = asyncio.create_task(publisher.run())
    try:
        await publisher.listed.wait()
        book.open(publisher, 0.0)
        publisher.open()
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def says(store: MemoryStore, wanted: dict[str, float]) -> None:
    """Wait until the store holds exactly these figures of eu."""
    async with asyncio.timeout(45):
        async for _ in store.follow():
            found: dict[str, float] = {}
            for entry in (await store.list("clusters/eu/load/")).entries:
                if entry.value == NONSENSE:
                    break  # the publisher is about to remove it
                report = decode(entry.key, entry.value)
                assert isinstance(report, LoadReport)
                found |= {
                    row.service
                    if row.source == EU
                    else f"{row.service} {row.source}": row.requests_per_second
                    for row in report.loads
                }
            else:
                if found == wanted:
                    return


async def test_gateways_are_summed_and_small_moves_wait() -> None:
    store, book = MemoryStore(), LoadTracker("eu", ["g1", "g2"])
    async with speaking(store, book):
        book.record("g1", load(web=60.0), 1.0)
        await says(store, {"shop/web": 60.0})
        book.record("g2", load(web=40.0), 1.0)
        await says(store, {"shop/web": 100.0})
        book.record("g2", load(web=60.0), 6.0)
        book.record("g2", load(web=60.0, cart=9.0), 11.0)
        figures = {str(key): rate for (key, _), rate in book.rates().items()}
        assert 100 < figures["shop/web"] < 110
        await says(store, figures)
        book.record("g2", load(web=50.0, cart=9.0), 12.0)
        book.record("g2", load(web=50.0, cart=9.0), 11.0 + REPORT_INTERVAL_S)
        await says(store, {str(key): rate for (key, _), rate in book.rates().items()})
    await store.close()


async def test_a_silent_gateway_keeps_its_figures() -> None:
    store, book = MemoryStore(), LoadTracker("eu", ["g1", "g2"])
    async with speaking(store, book):
        book.record("g1", load(web=60.0), 1.0)
        book.record("g2", load(web=40.0), 1.0)
        for step in range(200):
            book.record("g1", load(web=60.0), 5.0 * step)
        await says(store, {"shop/web": 100.0})
    await store.close()


async def test_a_restarted_agent_says_no_less_until_every_gateway_is_heard() -> None:
    store = MemoryStore()
    own = ServiceLoad(service="shop/web", source=EU, requests_per_second=100.0)
    near = ServiceLoad(service="shop/web", source="clients:near", requests_per_second=30.0)
    await store.commit((), [Put(keys.load("eu", "0"), encode(LoadReport(loads=(own, near))))])
    await store.commit((), [Put(keys.load("eu", "7"), NONSENSE)])
    book = LoadTracker("eu", ["g1", "g2"])
    async with speaking(store, book):
        await says(store, {"shop/web": 100.0, "shop/web clients:near": 30.0})
        book.record("g1", load(web=55.0, cart=9.0), 1.0)
        await says(store, {"shop/web": 100.0, "shop/web clients:near": 30.0, "shop/cart": 9.0})
        book.record("g2", load(web=20.0), 2.0)
        await says(store, {"shop/web": 75.0, "shop/cart": 9.0})
    async with speaking(store, LoadTracker("eu", [])):
        await says(store, {})
    await store.close()


def test_a_changed_rate_rewrites_only_its_own_shard_until_the_periodic_write() -> None:
    stored, book = Stored(), LoadTracker("eu", ["gw"])
    names = [f"s{number:03}" for number in range(250)]
    book.open(stored, 0.0)
    book.record("gw", load(**dict.fromkeys(names, 10.0)), 1.0)
    before = dict(stored)
    drifted = load(300.0, **dict.fromkeys(names, 10.5) | {"s150": 50.0})
    book.record("gw", drifted, 2.0)
    assert [key for key in stored if stored[key] != before[key]] == [keys.load("eu", "1")]
    book.record("gw", drifted, 1.0 + REPORT_INTERVAL_S)
    assert all(stored[key] != before[key] for key in stored)


class Stored(dict):
    """Takes the place of a publisher, and counts the writes that change a value."""

    drop, stored = dict.pop, dict.copy
    writes = 0

    def want(self, key, value):
        self.writes += self.get(key) != value
        self[key] = value

    @property
    def row(self):
        ((key, value),) = self.items()
        return decode(key, value).loads[0]


def public_load(rate):
    return GatewayLoad(
        interval_s=5.0, total_rps_by_service={WEB_KEY: rate}, public_rps_by_locality={(WEB_KEY, "eu"): rate}
    )


def test_the_recent_rates_of_two_clusters_keep_their_sum_while_clients_move():
    old, new = Stored(), Stored()
    old_tracker, new_tracker = LoadTracker("eu", ["gw"]), LoadTracker("us", ["gw"])
    old_tracker.open(old, 0.0)
    new_tracker.open(new, 0.0)
    old_tracker.record("gw", public_load(100.0), 0.0)
    new_tracker.record("gw", public_load(0.0), 0.0)
    assert old.row.recent_requests_per_second is None
    for now_s in range(5, 125, 5):
        old_tracker.record("gw", public_load(0.0), now_s)
        new_tracker.record("gw", public_load(100.0), now_s)
        assert 85 < old.row.recent_requests_per_second + new.row.requests_per_second < 115
    assert old.row.requests_per_second > 60


def test_the_noise_of_a_quiet_rate_rarely_causes_an_early_write():
    stored, tracker, rng = Stored(), LoadTracker("eu", ["gw"]), random.Random(1)
    tracker.open(stored, 0.0)
    for now_s in range(0, 3000, 5):
        requests = sum(rng.random() < 0.01 for _ in range(1000))
        tracker.record("gw", public_load(requests / 5), now_s)
    assert stored.writes < 1.2 * 3000 / REPORT_INTERVAL_S


def test_an_omitted_counter_gives_the_same_demand_as_a_zero():
    with_zeros, without_zeros = Stored(), Stored()
    for stored, idle in ((with_zeros, public_load(0.0)), (without_zeros, load(0.0))):
        tracker = LoadTracker("eu", ["gw"])
        tracker.open(stored, 0.0)
        for now_s in range(0, 600, 5):
            tracker.record("gw", public_load(100.0) if now_s % 60 < 10 else idle, now_s)
    assert with_zeros.row.requests_per_second > 50
    assert without_zeros == with_zeros


def test_a_deleted_service_is_forgotten_once_its_demand_has_decayed():
    stored, tracker = Stored(), LoadTracker("eu", ["gw"])
    tracker.open(stored, 0.0)
    tracker.record("gw", public_load(100.0), 0.0)
    for now_s in range(5, 4000, 5):
        tracker.record("gw", load(0.0), now_s)
    assert not stored
    assert tracker._rates_by_node == tracker._recent_rates_by_node == {"gw": {}}
