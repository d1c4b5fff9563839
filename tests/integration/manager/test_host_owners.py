# SPDX-License-Identifier: Apache-2.0
"""A host stays with its namespace on a real manager and etcd, also after a restore into an empty store."""

from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from gtm.model.ids import ServiceKey
from gtm.model.report import Exposure
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, Stage, addresses, reports, running
from tests.support.etcd import patient_store
from tests.support.host_owners import HOST, zone
from tests.support.records import report
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def _ingress(service: str, cluster: str, year: int) -> Put:
    exposure = Exposure(since=f"{year}-01-01T00:00:00Z", hosts=(HOST,))
    exposed = msgspec.structs.replace(report(4, 4), exposure=exposure)
    return Put(keys.service_report(cluster, ServiceKey.parse(service)), codec.encode(exposed))


async def test_a_host_stays_with_its_namespace_through_a_restore(stage: Stage, tmp_path: Path) -> None:
    owner, rival = _ingress("shop/front", "eu", 2026), _ingress("rival/old", "us", 2020)
    document = zone().model_copy(update={"metadata": zone().metadata.model_copy(update={"name": "com"})})
    await stage.store.commit([], [Put(keys.document(document.key), codec.encode(document)), owner])
    node = stage.node("m1")
    async with running(node) as app:
        await until(lambda: HOST in app.world.host_owners)
        await stage.store.commit([], [rival])
        (status,) = await stage.settled(node)
        assert addresses(await stage.resolve(node, HOST)) == [ADDRESSES["eu"]]
        assert any(f"rival/old: {HOST}: belongs to namespace shop" in line for line in status["findings"])
        assert not [alert for alert in status["alarms"] if "rival" in alert]
        backup = await stage.ask(node, "backup")

    prefix = stage.prefix.rstrip("/") + "-restored/"
    store = patient_store(stage.etcd.endpoints, prefix=prefix)
    try:
        restored = replace(stage, store=store, prefix=prefix)
        await store.commit([], [*reports(stage.pki), owner, rival])
        node = restored.node("m1", state_dir=str(tmp_path / "empty"))
        async with running(node), restored.client(node) as client:
            await restored.settled(node)
            await client.post("restore", {"backup": backup, "reason": "etcd was lost"})
            await restored.settled(node)
            assert addresses(await restored.resolve(node, HOST)) == [ADDRESSES["eu"]]
    finally:
        await store.close()
