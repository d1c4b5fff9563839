# SPDX-License-Identifier: Apache-2.0
"""A manager whose etcd is full says so in `gtm status`, `gtm doctor` and its metrics."""

from contextlib import suppress

import aiohttp
import pytest

from gtm.manager.break_glass import BreakGlassClient
from gtm.model.errors import StoreUnavailable
from gtm.store.protocol import Put
from tests.integration.manager import stage as stages
from tests.support.command import Command
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.integration


async def test_a_full_etcd_does_not_look_healthy(tmp_path) -> None:
    async with stages.open_stage(tmp_path, etcd_arguments=("--quota-backend-bytes=2097152",)) as stage:
        health = f"127.0.0.1:{free_port()}"
        node = stage.node("m1", dns=None, health={"listen": health})
        gtm = Command(
            tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory), COLUMNS="200"
        )
        async with stages.running(node) as app:
            await stage.settled(node)
            await until(app.database)
            assert app.database().compaction == "on"
            assert not [alarm for alarm in (await stage.ask(node))["alarms"] if "etcd" in alarm]
            with suppress(StoreUnavailable):
                for number in range(2000):
                    await stage.store.commit([], [Put(f"filler/{number}", b"x" * 50_000)])
            await until(lambda: app.database() and app.database().nospace)

            status, doctor = await gtm("status"), await gtm("doctor")
            assert (status.code, doctor.code) == (1, 1)
            assert "etcd ok" not in status.out
            for ran in (status, doctor):
                assert "etcd is full (NOSPACE" in ran.out
                assert "etcd database: " in ran.out
            async with BreakGlassClient(
                stage.etcd.endpoints, stage.pki.operator().directory, plaintext=True
            ) as direct:
                assert "NOSPACE" in (await direct.get("status"))["alarms"][0]
            async with aiohttp.ClientSession() as session:
                metrics = await (await session.get(f"http://{health}/metrics")).text()
                assert "gtm_store_nospace 1.0" in metrics
                assert (await session.get(f"http://{health}/readyz")).ok  # it keeps serving
