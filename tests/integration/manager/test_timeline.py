# SPDX-License-Identifier: Apache-2.0
"""The timeline of two managers on a real etcd."""

import pytest

from gtm.control.timeline.storage import EVENTS
from gtm.model.errors import ConfigError
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import WEB, open_stage, running
from tests.support.records import report
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration


async def test_two_managers_keep_one_timeline_across_a_restart(tmp_path):
    async with open_stage(tmp_path) as stage:
        # Neither is a registered witness, so their probes of the absent gateways move nothing.
        first, second = (stage.node(name, dns=None) for name in ("a", "b"))

        async def set_healthy(count, expected_kinds):
            async def is_listed():
                events = (await stage.ask(first, "timeline"))["events"]
                return [event["kind"] for event in events] == expected_kinds

            await stage.store.commit(
                [], [Put(keys.service_report("eu", WEB), codec.encode(report(count, 4)))]
            )
            await until_answered(is_listed, pause_s=0.2)

        await stage.store.commit([], [Put(EVENTS + "corrupt", b"\xff")])
        async with running(first), running(second), stage.client(second) as client:
            await stage.settled(first, second)
            await set_healthy(0, ["failover"])
            (failover,) = (await client.get("timeline", service="shop/web"))["events"]
            assert failover["summary"] == "eu was taken out of rotation for shop/web"
            assert (await client.get("timeline", since="99999999999"))["events"] == []
            for query in ({"since": "nan"}, {"since": "-1"}, {"limit": "0"}, {"service": "shop/wbe"}):
                with pytest.raises(ConfigError, match=r"is not a|no such service"):
                    await client.get("timeline", **query)
            assert keys.TIMELINE not in str(await client.get("backup"))
        async with running(first):
            await stage.settled(first)
            await set_healthy(4, ["return", "failover"])
            assert (await stage.ask(first, "timeline"))["events"][1]["id"] == failover["id"]
