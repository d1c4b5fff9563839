# SPDX-License-Identifier: Apache-2.0
"""An altered record of the audit log is seen."""

from prometheus_client import CollectorRegistry

from gtm.control.writes.audit_log import AuditLogHead, next_records
from gtm.manager.tasks.audit_check import AuditWatch
from gtm.store.follower import Follower
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put


async def test_a_record_that_was_altered_by_hand_is_named() -> None:
    store = MemoryStore()
    watch = AuditWatch(store, Follower(store, registry=CollectorRegistry()))
    records = next_records(AuditLogHead(), {"who": "ann"})
    await store.commit([], records)
    await watch.check()
    assert watch.chain_errors == ()
    await store.commit([], [Put(records[0].key, b"not a record")])
    await watch.check()
    assert [fault.partition(":")[0] for fault in watch.chain_errors] == [records[0].key]
