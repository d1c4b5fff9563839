# SPDX-License-Identifier: Apache-2.0
"""A drain on `gtm up` keeps its remaining time and its date through crashes and a wrong clock."""

import signal
import time

import aiohttp
import pytest

from gtm.lab.faults.clock_skew import (
    clock_environment,
    clock_skew_unsupported_reason,
    remove_faketime_leftovers,
)
from gtm.model.world import World
from gtm.standalone.state_dir import DATABASE
from gtm.store.fold import fold_listing
from gtm.store.sqlite import SqliteStore
from tests.support.standalone import Standalone, zone
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults]
SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [www.shop.test]
  routing: {strategy: failover, order: [fra, nyc]}
  targets: [{cluster: fra, address: 127.0.0.11}, {cluster: nyc, address: 127.0.0.12}]
"""


@pytest.mark.skipif(bool(clock_skew_unsupported_reason()), reason="needs libfaketime")
async def test_a_drain_survives_a_boot_eight_hours_ahead_and_progresses_between_crashes(tmp_path, request):
    request.addfinalizer(remove_faketime_leftovers)
    up = Standalone(tmp_path)
    up.file.write_text(zone() + SERVICE)

    async def get(path):
        headers = {"Authorization": f"Bearer {(up.state / 'token').read_text().strip()}"}
        async with aiohttp.request("GET", f"http://{up.api}/api/v1/{path}", headers=headers) as response:
            return await response.json()

    async def counted_s():
        [override] = await get("overrides")
        return 7200 - override["remaining_s"]

    async def assert_still_drained():
        assert await up.answer("www.shop.test") == ["127.0.0.12"]
        assert await counted_s() <= time.time() - requested_s
        [activity] = (await get("status"))["activity"]
        assert requested_s - 10 <= activity["started_s"] <= confirmed_s + 10

    async def has_run_for_a_while():
        return await counted_s() > at_boot_s + 12

    async with up.running():
        requested_s = time.time()
        drain = await up.gtm("drain", "fra", "--for", "2h", "--step", "100%", "--reason", "maintenance")
        assert drain.code == 0, drain.err
        confirmed_s = time.time()
    up.environment = clock_environment(8 * 3600)
    async with up.running():
        await assert_still_drained()
        at_boot_s = await counted_s()
        await until_answered(has_run_for_a_while, pause_s=0.5)
        await up.stop(signal.SIGKILL)
    store = SqliteStore(up.state / DATABASE)
    saved = fold_listing(World(), await store.list())
    await store.close()
    [override] = saved.overrides.values()
    assert saved.clock - override.created_at > at_boot_s + 1.5
    up.environment = {}
    async with up.running():
        await assert_still_drained()
