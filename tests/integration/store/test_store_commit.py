# SPDX-License-Identifier: Apache-2.0
"""A write is applied once or reports an error when etcd loses the response, is full or rejects it."""

import asyncio
from itertools import count

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import RecordError, StaleWrite, StoreUnavailable
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.protocol import Compare, Delete, Put
from tests.support.etcd import EtcdCluster
from tests.support.tcp_proxy import TcpProxy

pytestmark = pytest.mark.integration


def _store(*endpoints: str, request_timeout_s: float = 5.0) -> EtcdStore:
    return EtcdStore(EtcdClientConfig(endpoints, request_timeout_s=request_timeout_s), CollectorRegistry())


async def test_a_write_whose_answer_is_lost_counts_as_written_once() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        store = _store(proxy.endpoint, etcd.endpoints[0])
        first = await store.commit([Compare("n", 0)], [Put("n", b"1")])
        proxy.swallow_answers()
        second = await store.commit([Compare("n", first.revision)], [Put("n", b"2"), Put("m", b"2")])
        listing = await store.list()
        assert second.revision == first.revision + 1 == listing.revision
        assert [(e.key, e.value) for e in listing.entries] == [("m", b"2"), ("n", b"2")]
        await store.close()


async def test_a_lost_answer_to_a_write_without_a_guard_of_its_own_is_found_out_too() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        store = _store(proxy.endpoint, etcd.endpoints[0])
        first = await store.commit([], [Put("n", b"1")])
        proxy.swallow_answers()
        assert (await store.commit([], [Put("n", b"2")])).revision == first.revision + 1
        await store.close()


async def test_a_guarded_write_that_never_arrived_is_repeated_elsewhere() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        store = _store(proxy.endpoint, etcd.endpoints[0])
        first = await store.commit([Compare("n", 0)], [Put("n", b"1")])
        proxy.stall()
        second = await store.commit([Compare("n", first.revision)], [Put("n", b"2")])
        assert second.revision == first.revision + 1
        await store.close()


async def test_an_outcome_nobody_can_know_is_said_to_be_unknown() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        store = _store(proxy.endpoint, etcd.endpoints[0])
        await store.commit([], [Put("n", b"1")])
        proxy.stall()
        with pytest.raises(StoreUnavailable, match="outcome of the write is unknown"):
            await store.commit([Compare("guard", 0)], [Put("n", b"2")])
        await store.commit([], [Delete("n")])
        await store.close()


async def test_a_rivals_write_under_a_lost_answer_is_not_taken_for_ones_own() -> None:
    async with EtcdCluster() as etcd, TcpProxy(etcd.endpoints[0]) as proxy:
        store, rival = _store(proxy.endpoint, etcd.endpoints[0]), _store(etcd.endpoints[0])
        first = await store.commit([Compare("n", 0)], [Put("n", b"1")])
        proxy.stall()
        writing = asyncio.create_task(store.commit([Compare("n", first.revision)], [Put("n", b"mine")]))
        await rival.commit([Compare("n", first.revision)], [Put("n", b"theirs")])
        with pytest.raises((StaleWrite, StoreUnavailable)):
            await writing
        assert (await rival.list()).entries[0].value == b"theirs"
        await store.close()
        await rival.close()


async def test_a_full_etcd_fails_writes_with_nospace_and_still_serves_reads() -> None:
    async with EtcdCluster(arguments=["--quota-backend-bytes=262144"]) as etcd:
        store = _store(*etcd.endpoints)

        async def fill() -> None:
            async with asyncio.timeout(90):  # etcd notices at its next backend commit, 100 ms later at most
                for i in count():
                    await store.commit([], [Put(f"k{i % 50}", b"x" * 20_000)])

        with pytest.raises(StoreUnavailable, match="NOSPACE"):
            await fill()
        assert (await store.list()).entries
        assert store.reachable()
        await store.close()


async def test_an_oversized_write_is_refused_for_good() -> None:
    async with EtcdCluster() as etcd:
        store = _store(*etcd.endpoints)
        with pytest.raises(RecordError, match="too large"):
            await store.commit([], [Put("k", b"x" * 1_700_000)])
        with pytest.raises(RecordError, match="too many operations"):
            await store.commit([], [Put(f"k{i}", b"") for i in range(129)])
        assert (await store.list()).entries == ()
        await store.close()
