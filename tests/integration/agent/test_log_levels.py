# SPDX-License-Identifier: Apache-2.0
"""Log level overrides, with a real agent and real Envoys. tests/e2e/test_log_levels.py covers the command."""

import time

import aiohttp
import msgspec
import pytest

from gtm.model.log_levels import GatewayLogLevels, LogOverride
from gtm.store import keys
from gtm.store.protocol import Put
from gtm.store.ranges import read_entry
from tests.integration.agent.stage import GATEWAY, stage

pytestmark = pytest.mark.integration


async def logging(eu, query=""):
    async with aiohttp.ClientSession() as http, http.post(f"http://{eu.admin}/logging{query}") as response:
        return await response.text()


async def test_an_override_is_reported_and_ends_with_the_agent(tmp_path):
    async with (
        stage(tmp_path) as eu,
        eu.manager() as manager,
        eu.agent() as agent,
        eu.envoy() as envoy,
    ):
        await envoy.wait_listening("egress")
        original = await logging(eu, "?dns=error")  # the operator's own setting
        override = LogOverride(levels={"*": "off", "jwt": "debug"}, for_s=600, until_s=time.time() + 600)
        put = Put(keys.log_override("eu", GATEWAY), msgspec.json.encode(override))
        await manager.store.commit([], [put])

        async def report():
            return await read_entry(manager.store, keys.log_report("eu", GATEWAY))

        await eu.until(report, "the agent responds")
        replicas = msgspec.json.decode((await report()).value, type=GatewayLogLevels).replicas
        assert {name: level for name, level in replicas[GATEWAY].levels.items() if level != "off"} == {
            "jwt": "debug"
        }
        assert "  dns: off\n" in await logging(eu)

        agent.kill()

        async def restored():
            return await logging(eu) == original

        await eu.until(restored, "Envoy restores its levels by itself")
