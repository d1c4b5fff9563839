# SPDX-License-Identifier: Apache-2.0
"""Compaction keeps a real etcd from filling up and harms no reader. A full etcd is reported and recovers."""

import asyncio
import os
import re
import textwrap
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from gtm.model.errors import StoreUnavailable
from gtm.store.etcd.compaction import EtcdMaintenance
from gtm.store.etcd.store import EtcdClientConfig, EtcdStore
from gtm.store.protocol import Put, RevisionBatch
from tests.integration.identity.conftest import TlsEtcd
from tests.integration.identity.test_rights import store_as
from tests.support.etcd import EtcdCluster, EtcdTls
from tests.support.pki import make_pki
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

HOUR = 3600
QUOTA = 4 * 2**20
SMALL = [f"--quota-backend-bytes={QUOTA}"]
GUIDE = Path(__file__).parents[3] / "docs/operations/etcd.md"


class Clock:
    def __init__(self, now_s=0.0):
        self.now_s = now_s

    def __call__(self):
        return self.now_s


@asynccontextmanager
async def _store(*endpoints, timeout_s=30.0):
    store = EtcdStore(EtcdClientConfig(endpoints, request_timeout_s=timeout_s), CollectorRegistry())
    try:
        yield store
    finally:
        await store.close()


def _maintenance(store, clock, retention_s=HOUR):
    return EtcdMaintenance(store, CollectorRegistry(), retention_s=retention_s, clock=clock)


async def _write(store, size=1):
    return (await store.commit([], [Put("k", b"x" * size)])).revision


async def _is_kept(etcd, revision):
    try:
        await etcd.ctl("get", "k", f"--rev={revision}")
    except RuntimeError as error:
        if "compacted" not in str(error):
            raise
        return False
    return True


async def _fill(store):
    async with asyncio.timeout(90):
        with suppress(StoreUnavailable):
            while True:
                await _write(store, 100_000)


async def _flushed(etcd):
    """A physical compaction returns when all earlier ones have ended. This one removes nothing."""
    with suppress(RuntimeError):
        await etcd.compact(1)


async def test_managers_with_different_clocks_keep_one_hour_and_a_watcher_never_relists() -> None:
    async with EtcdCluster() as etcd, _store(*etcd.endpoints) as store:
        clocks = [Clock(), Clock(1e9)]
        managers = [_maintenance(store, clock) for clock in clocks]
        revisions = []
        async with asyncio.timeout(50), aclosing(store.follow()) as items:
            await anext(items)
            for _ in range(12):
                revisions.append(await _write(store))
                await asyncio.gather(*(manager.step() for manager in managers))
                item = await anext(items)
                assert isinstance(item, RevisionBatch)
                assert item.revision == revisions[-1]
                for clock in clocks:
                    clock.now_s += HOUR / 4
        assert await _is_kept(etcd, revisions[-5])
        assert not await _is_kept(etcd, revisions[-6])


@pytest.mark.parametrize("retention_s", [HOUR, None], ids=["compacted", "opted out"])
async def test_writes_of_twice_the_quota_within_the_retention(retention_s) -> None:
    async with EtcdCluster(arguments=SMALL) as etcd, _store(*etcd.endpoints) as store:
        clock = Clock()
        maintenance = _maintenance(store, clock, retention_s)
        written = 0
        with suppress(StoreUnavailable):
            while written < 2 * QUOTA:
                await store.commit([], [Put(f"report/{i}", b"x" * 2000) for i in range(50)])
                written += 100_000
                await _flushed(etcd)
                clock.now_s += 5
                await maintenance.step()
        await maintenance.step()
        assert maintenance.database.quota_bytes == QUOTA
        assert maintenance.database.nospace == (written < 2 * QUOTA) == (retention_s is None)


async def test_history_does_not_age_in_an_outage_or_survive_a_restore() -> None:
    async with EtcdCluster() as etcd, _store(*etcd.endpoints, timeout_s=2) as store:
        clock = Clock()
        maintenance = _maintenance(store, clock)

        async def measured():
            await maintenance.step()
            return maintenance.database is not None and store.reachable()

        first = await _write(store)
        snapshot = await etcd.save()
        await _write(store)
        await until_answered(measured)
        await etcd.members[0].kill()
        await maintenance.step()
        assert maintenance.database is None
        clock.now_s += 5 * HOUR
        await etcd.members[0].start()
        await until_answered(measured)
        assert await _is_kept(etcd, first)

        await etcd.restore(snapshot, puts=2)
        clock.now_s += 5 * HOUR
        await until_answered(measured)
        assert await _is_kept(etcd, first)


async def test_a_listing_that_a_compaction_overtakes_is_whole_and_of_one_revision() -> None:
    async with (
        EtcdCluster() as etcd,
        TcpProxy(etcd.endpoints[0]) as proxy,
        _store(*etcd.endpoints) as writer,
        _store(proxy.endpoint) as reader,
    ):
        await writer.commit([], [Put(f"{i:03}", b"old" * 3000) for i in range(100)])
        proxy.swallow_answers(after_bytes=50_000)  # in the middle of the first page
        listing = asyncio.create_task(reader.list())
        await proxy.answer_held.wait()
        made = await writer.commit([], [Put(f"{i:03}", b"new") for i in range(100)])
        await etcd.compact(made.revision)
        proxy.flow()
        assert [entry.value for entry in (await listing).entries] == [b"new"] * 100


async def test_a_manager_with_the_bootstrap_role_compacts_or_reports_that_nothing_does(tmp_path) -> None:
    pki = make_pki(tmp_path / "pki", ["eu"])
    async with EtcdCluster(
        tls=EtcdTls.of(pki.etcd().directory, pki.etcd_root().directory), arguments=SMALL
    ) as etcd:
        secured = TlsEtcd(etcd, pki)
        await secured.bootstrap("eu")
        async with store_as(secured, pki.manager()) as store:
            clock = Clock()
            maintenance = _maintenance(store, clock)

            async def after_hours(hours):
                for _ in range(hours):
                    revision = await _write(store)
                    clock.now_s += HOUR
                    await maintenance.step()
                return revision

            first = await after_hours(1)
            last = await after_hours(5)
            assert maintenance.database.quota_bytes == QUOTA
            assert 0 < maintenance.database.in_use_bytes <= maintenance.database.size_bytes
            # Whether etcd requires root depends on its patch release.
            assert maintenance.database.compaction == ("missing" if await _is_kept(etcd, first) else "on")
            if maintenance.database.compaction == "missing":
                await etcd.compact(last)
                await after_hours(1)
                assert maintenance.database.compaction == "denied"
                await etcd.ctl("user", "grant-role", "manager", "root")
                await after_hours(3)
                assert maintenance.database.compaction == "on"
                assert not await _is_kept(etcd, last)
            await _fill(store)
            await maintenance.step()
            assert maintenance.database.nospace


async def test_the_documented_procedure_recovers_three_full_members() -> None:
    (script,) = (part for part in re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.S) if "disarm" in part)
    async with EtcdCluster(3, arguments=SMALL) as etcd, _store(*etcd.endpoints) as store:
        maintenance = _maintenance(store, Clock(), None)
        await store.commit([], [Put("live", b"kept")])
        await _fill(store)

        async def full():
            await maintenance.step()
            return maintenance.database.nospace

        await until_answered(full)
        environment = {"PATH": os.environ["PATH"], "ETCDCTL_ENDPOINTS": etcd.endpoints[0]}
        shell = await asyncio.create_subprocess_exec("bash", "-ec", textwrap.dedent(script), env=environment)
        assert await shell.wait() == 0
        await _write(store)
        assert not await full()
        assert maintenance.database.size_bytes < QUOTA / 4
        assert (await store.list("live")).entries[0].value == b"kept"
