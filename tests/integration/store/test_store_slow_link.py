# SPDX-License-Identifier: Apache-2.0
"""Large values over a link with little bandwidth: reads, writes and watches all get through."""

import asyncio
from contextlib import aclosing

import pytest
from prometheus_client import CollectorRegistry

from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.protocol import Put
from tests.support.etcd import EtcdCluster
from tests.support.tcp_proxy import TcpProxy

pytestmark = pytest.mark.integration

MEGABYTE = b"x" * 1_000_000


def _store(*endpoints, timeout_s=30.0, registry=None):
    return EtcdStore(
        EtcdClientConfig(endpoints, request_timeout_s=timeout_s), registry or CollectorRegistry()
    )


async def test_a_listing_many_times_larger_than_one_request_can_carry_arrives() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        # The small values come first, so that the large ones take a full-sized page by surprise.
        values = {f"a/{i:03}": b"small" for i in range(100)} | {f"b/{i:03}": MEGABYTE for i in range(40)}
        direct = _store(*etcd.endpoints)
        for key, value in values.items():
            await direct.commit([], [Put(key, value)])
        await direct.close()
        proxy.bytes_per_s = 12_500_000  # 100 Mbit/s
        store = _store(proxy.endpoint, timeout_s=2.5)
        assert {entry.key: entry.value for entry in (await store.list()).entries} == values
        await store.close()


async def test_a_slow_write_read_and_watch_have_the_whole_request_timeout() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as up, TcpProxy(etcd.endpoints[0]) as down:
        registry = CollectorRegistry()
        direct, slow = _store(*etcd.endpoints), _store(up.endpoint)
        watcher = _store(down.endpoint, registry=registry)
        before = await direct.commit([], [Put("read", MEGABYTE)])
        up.bytes_per_s, down.bytes_per_s = 400_000, 200_000  # 2.5 s and 5 s for one value
        async with asyncio.timeout(50), aclosing(watcher.follow("watched", before.revision)) as items:
            await direct.commit([], [Put("watched", MEGABYTE)])
            listing, written, batch = await asyncio.gather(
                slow.list("read"), slow.commit([], [Put("written", MEGABYTE)]), anext(items)
            )
        assert listing.entries[0].value == batch.changes[0].value == MEGABYTE
        assert written.revision == before.revision + 2
        assert registry.get_sample_value("gtm_store_rewatches_total", {"reason": "broken"}) is None
        for store in (direct, slow, watcher):
            await store.close()
