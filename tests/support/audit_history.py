# SPDX-License-Identifier: Apache-2.0
"""Write a long audit or drill history quickly, in the format of 0.1.0, and run retention over it."""

import msgspec
from prometheus_client import CollectorRegistry

from gtm.api.settings import RetentionSettings
from gtm.control.writes import audit_log, audit_store
from gtm.drill import records
from gtm.manager.tasks.audit_check import AuditWatch
from gtm.store.follower import Follower
from gtm.store.protocol import Put, Store
from gtm.store.ranges import read_entry


async def add_records(store: Store, count: int, payload_bytes: int = 10) -> None:
    head = await audit_store.read_head(store)
    puts = []
    for number in range(1, count + 1):
        put, head_put = audit_log.next_records(
            head, {"who": "ann", "action": "apply", "before": "x" * payload_bytes}
        )
        head = audit_log.read_head(head_put.value, 0)
        puts.append(put)
        if number == count or len(puts) == 100 or len(puts) * payload_bytes > 1_000_000:
            await store.commit([], [*puts, head_put])
            puts = []


def drill_id(number: int) -> str:
    return f"drill-20260101-{number:06d}-0000"


async def add_drills(store: Store, numbers, payload_bytes: int = 10, **state) -> None:
    """Finished drills. Their reports are chained in the order of `numbers`."""
    stored = await read_entry(store, records.HEAD)
    head = (
        msgspec.json.decode(stored.value, type=records.ReportChainHead)
        if stored
        else records.ReportChainHead()
    )
    for drill in map(drill_id, numbers):
        fields = {"title": "t", "owner": "ann", "reason": "", "began_at": 0.0, "wall_time_s": 0.0, **state}
        value = msgspec.json.encode(records.State(id=drill, phase="over", outcome="passed", **fields))
        report, head = records.append_to_report_chain(head, drill, {"text": "x" * payload_bytes})
        puts = [Put(records.state_key(drill), value), Put(records.report_key(drill), report)]
        await store.commit([], [*puts, Put(records.HEAD, msgspec.json.encode(head))])


def audit_watch(store: Store, **limits) -> AuditWatch:
    follower = Follower(store, registry=CollectorRegistry())
    return AuditWatch(store, follower, retention=RetentionSettings(**limits))


async def catch_up(watch: AuditWatch) -> None:
    """Run the periodic check, without its pauses, until it has no backlog."""
    for _ in range(1000):
        if await watch.step():
            return
    raise AssertionError("retention never caught up")
