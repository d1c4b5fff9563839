# SPDX-License-Identifier: Apache-2.0
"""The bytes that an operation reads from a real etcd are the same after a short and a long history."""

import aiohttp
import pytest
from aiohttp.test_utils import make_mocked_request

from gtm.api.handlers.rollback import audit
from gtm.api.http.pagination import Pager
from gtm.control.writes import transactions
from gtm.model.world import World
from tests.support.audit_history import add_drills, add_records, audit_watch, catch_up
from tests.support.etcd import EtcdCluster, patient_store
from tests.unit.api.mutation_cases import ANN, following
from tests.unit.manager.tasks.test_retention import StoreOwner

pytestmark = pytest.mark.integration


async def bytes_sent(etcd):
    """etcd's own count of the bytes that it has sent to its clients."""
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://{etcd.endpoints[0]}/metrics") as reply,
    ):
        lines = (await reply.text()).splitlines()
    name = "etcd_network_client_grpc_sent_bytes_total "
    return next(float(line.removeprefix(name)) for line in lines if line.startswith(name))


async def costs(etcd, store):
    async def start():
        async with following(store):
            pass

    watch = audit_watch(store)
    operations = {
        "start": start,
        "change": lambda: transactions.write_audit_record(store, World(), ANN, "note", {}),
        "page": lambda: audit(StoreOwner(store), Pager(make_mocked_request("GET", "/audit?limit=20"))),
        "first check": watch.check,
        "catch up": lambda: catch_up(watch),
        "check": watch.step,
    }
    await start()  # the first follower writes the epoch
    found = {}
    for name, operation in operations.items():
        before = await bytes_sent(etcd)
        await operation()
        found[name] = await bytes_sent(etcd) - before
    del found["catch up"]
    assert watch.chain_errors == ()
    return found


async def test_no_operation_reads_more_after_five_times_the_history():
    async with EtcdCluster() as etcd:
        store = patient_store(etcd.endpoints)
        try:
            await add_records(store, 1000, payload_bytes=2000)
            await add_drills(store, range(10), payload_bytes=20_000)
            short = await costs(etcd, store)
            await add_records(store, 4000, payload_bytes=2000)
            await add_drills(store, range(10, 50), payload_bytes=20_000)
            long = await costs(etcd, store)
            print(short, long)
            # A check reads at most one slice of keys, and the last slice of a pass is shorter.
            assert long.pop("check") < 100_000
            assert {name: cost for name, cost in long.items() if cost > 1.2 * short[name]} == {}

            await catch_up(audit_watch(store, audit_records=700, drill_records=5))
            assert len((await store.list("audit/0", keys_only=True)).entries) == 700
            assert len((await store.list("drills/drill-", keys_only=True)).entries) == 10
        finally:
            await store.close()
