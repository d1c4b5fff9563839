# SPDX-License-Identifier: Apache-2.0
"""The agent learns of changes from the audit log, and continues the outages that it finds in etcd."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

import msgspec

from gtm.model.change_samples import Outcome
from gtm.model.ids import ServiceKey
from gtm.model.signals import RESPONSES_SHARD, ResponseSample, SignalReport
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from gtm.xds.resources.telemetry.response_stats import FailureSeries
from gtm.xds.server.load_reports import GatewayLoad
from gtm_agent.signals._change_watches import MAX_SAMPLES, SeenChange
from gtm_agent.signals._responses import ResponseWindows
from gtm_agent.signals.changes import follow_response_inputs
from tests.support.waiting import until

WEB = "shop/web"
SUCCEEDING = GatewayLoad(interval_s=5.0, total_rps_by_service={ServiceKey.parse(WEB): 4.0})
DENIED = GatewayLoad(
    interval_s=5.0, total_rps_by_service={}, failed_responses={FailureSeries(WEB, WEB, 403, False): 20}
)
OUTAGE = ResponseSample(
    service=WEB, window_s=10.0, usual_per_s=4.0, failures=40, is_failing=True, status=403, changes=(7,)
)


def record(number, **fields):
    return Put(keys.audit(f"{number:012d}"), msgspec.json.encode({"sequence": number, **fields}))


@asynccontextmanager
async def following(store):
    await store.commit(
        [], [Put(keys.signals("eu", RESPONSES_SHARD), encode(SignalReport(responses=(OUTAGE,))))]
    )
    windows = ResponseWindows()
    task = asyncio.create_task(follow_response_inputs(store, "eu", windows))
    try:
        await until(lambda: windows._stored.responses)
        yield windows
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


def report(windows, *loads):
    for load in loads:
        windows.add([load], 5.0, asyncio.get_running_loop().time())
    return [(sample.is_failing, sample.changes) for sample in windows.report.responses]


async def test_a_new_leader_continues_an_outage_until_calls_succeed():
    async with following(MemoryStore()) as windows:
        assert report(windows, *[DENIED] * 10) == [(True, (7,))]
        assert report(windows, SUCCEEDING) == []


async def test_only_new_records_that_affect_the_service_are_candidates():
    store, documents = MemoryStore(), ["VirtualService/shop/web"]
    await store.commit([], [record(1, documents=documents)])
    async with following(store) as windows:
        report(windows, *[SUCCEEDING] * 6)
        for put in (
            record(2, action="drain"),
            record(3, documents=documents, affects={"services": ["shop/cart"]}),
            record(4, documents=documents, affects={"namespaces": ["shop"]}),
            record(5, documents=documents),
        ):
            await store.commit([], [put])
        await until(lambda: any(change.record == 5 for change in windows._changes))
        assert report(windows, DENIED) == [(True, (4, 5))]


def watching(load):
    windows = ResponseWindows()
    for now_s in range(0, 30, 5):
        windows.add([load], 5.0, now_s)
    windows.note_change(SeenChange(7, 26, lambda _: True))
    return windows


def test_a_new_leader_continues_a_partial_failure_but_vouches_for_no_change():
    partial = replace(SUCCEEDING, failed_responses={FailureSeries(WEB, WEB, 403, False, Outcome.DENIED): 5})
    first, second = watching(SUCCEEDING), ResponseWindows()
    first.add([partial], 5.0, 30)
    second.note_stored(first.report, 31)
    second.add([partial], 5.0, 35)
    (sample,) = second.report.changes
    assert (sample.record, sample.usual_per_s, [each.new for each in sample.failures]) == (7, 4.0, [10])
    assert (first.report.watched, second.report.watched) == ((7,), ())
    for now_s in (40, 45):
        second.add([SUCCEEDING], 5.0, now_s)
    assert second.report == SignalReport()


def test_a_change_is_not_watched_with_an_older_bootstrap_or_too_many_services():
    old = watching(SUCCEEDING)
    old.counts_in_detail = False
    old.add([SUCCEEDING], 5.0, 30)
    rates = {ServiceKey("shop", f"web-{number}"): 1.0 for number in range(MAX_SAMPLES + 1)}
    many = watching(load := replace(SUCCEEDING, total_rps_by_service=rates))
    many.add([load], 5.0, 30)
    assert [(len(each.report.changes), each.report.watched) for each in (old, many)] == [
        (1, ()),
        (MAX_SAMPLES, ()),
    ]
