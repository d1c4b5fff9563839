# SPDX-License-Identifier: Apache-2.0
"""When the measurements of a manager or a DNS node raise the alert about etcd's space."""

from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from gtm.control.diagnostics.etcd_space import database_alerts
from gtm.store.etcd.compaction import EtcdMaintenance
from gtm.store.etcd.space import DatabaseUsage
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore

HOUR, MIB = 3600, 2**20
QUOTA = 64 * MIB

pytestmark = pytest.mark.parametrize("retention_s", [HOUR, None], ids=["manager", "dns node"])


async def _size_at_first_alert(size_at, until_s, retention_s):
    async def read(now_s):
        size = int(size_at(now_s))
        return DatabaseUsage(size_bytes=size, in_use_bytes=size, quota_bytes=QUOTA, nospace=False)

    async def skip_compaction(*_):
        pass

    now_s, store = 0, EtcdStore(EtcdClientConfig(["127.0.0.1:1"]), CollectorRegistry())
    maintenance = EtcdMaintenance(store, CollectorRegistry(), retention_s=retention_s, clock=lambda: now_s)
    maintenance._reader, maintenance._compact_if_due = SimpleNamespace(read=read), skip_compaction
    try:
        for now_s in range(0, until_s, 5):
            await maintenance.step()
            if database_alerts(maintenance.database):
                return size_at(now_s)
        return None
    finally:
        await store.close()


@pytest.mark.parametrize(("start_s", "burst_s"), [(0, 30), (0, 900), (1200, 120), (1800, 120)])
async def test_one_burst_of_writes_raises_no_alert(retention_s, start_s, burst_s):
    def size_at(now_s):
        return MIB + 9 * MIB * min(1, max(0, now_s - start_s) / burst_s)

    assert await _size_at_first_alert(size_at, 2 * HOUR, retention_s) is None


@pytest.mark.parametrize("full_after_s", [120, 1800, 2 * HOUR, 12 * HOUR])
async def test_a_database_that_fills_up_is_reported_by_half_of_the_quota(retention_s, full_after_s):
    size = await _size_at_first_alert(lambda now_s: QUOTA * now_s / full_after_s, full_after_s, retention_s)
    assert size <= 0.55 * QUOTA
