# SPDX-License-Identifier: Apache-2.0
"""Reports against a real etcd that is killed, wiped and restored."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StoreUnavailable
from gtm.monitor.witness.heartbeat_lease import HeartbeatLease
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.store import EtcdStore
from gtm_agent.reporting.etcd_writer import ReportPublisher
from tests.support.envoy import eventually
from tests.support.etcd import EtcdCluster

pytestmark = pytest.mark.integration

PREFIX = "clusters/eu/"


@asynccontextmanager
async def publishing(etcd: EtcdCluster) -> AsyncIterator[tuple[ReportPublisher, HeartbeatLease]]:
    registry = CollectorRegistry()
    store = EtcdStore(EtcdClientConfig(etcd.endpoints, request_timeout_s=1.0), registry)
    tenure = HeartbeatLease("eu", store, 15, registry)
    publisher = ReportPublisher("eu", store, tenure, registry)
    task = asyncio.create_task(publisher.run())
    try:
        yield publisher, tenure
        assert not task.done()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await store.close()


async def holds(etcd: EtcdCluster, wanted: dict[str, bytes]) -> bool:
    store = EtcdStore(EtcdClientConfig(etcd.endpoints, request_timeout_s=1.0), CollectorRegistry())
    try:
        found = {entry.key: entry.value for entry in (await store.list(PREFIX)).entries}
    except StoreUnavailable:
        return False
    finally:
        await store.close()
    return found == wanted


async def test_a_restarted_etcd_gets_the_latest_value_of_each_report() -> None:
    async with EtcdCluster() as etcd, publishing(etcd) as (publisher, tenure):
        wanted = {f"{PREFIX}services/shop/s{number}": b"0" for number in range(120)}
        for key, value in wanted.items():
            publisher.want(key, value)
        publisher.open()
        await eventually(lambda: holds(etcd, wanted), "120 reports")
        for member in etcd.members:
            await member.kill()
        for value in (b"1", b"2", b"3"):
            for key in wanted:
                publisher.want(key, value)
            await asyncio.sleep(0.1)
        gone = min(wanted)
        publisher.drop(gone)
        for member in etcd.members:
            await member.start()
        latest = {key: b"3" for key in wanted if key != gone}
        await eventually(lambda: holds(etcd, latest), "the latest values")
        assert not tenure.taken_over


async def test_a_wiped_and_a_restored_etcd_get_the_reports_again() -> None:
    async with EtcdCluster() as etcd, publishing(etcd) as (publisher, tenure):
        publisher.want(PREFIX + "profile", b"{}")
        publisher.open()
        await eventually(lambda: holds(etcd, {PREFIX + "profile": b"{}"}), "the profile")
        snapshot = await etcd.save()
        publisher.want(PREFIX + "profile", b'{"gateways":[]}')
        now = {PREFIX + "profile": b'{"gateways":[]}'}
        await eventually(lambda: holds(etcd, now), "the new profile")
        await etcd.restore(snapshot)
        await eventually(lambda: holds(etcd, now), "the new profile after a restore")
        await etcd.wipe()
        await eventually(lambda: holds(etcd, now), "the profile after a wipe")
        assert not tenure.taken_over
