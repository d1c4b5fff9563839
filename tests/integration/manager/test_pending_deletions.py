# SPDX-License-Identifier: Apache-2.0
"""Any manager reports and confirms the pending deletions of every process."""

import pytest

from tests.integration.manager.stage import running
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.own_etcd]


async def test_a_new_manager_reports_and_confirms_what_only_a_dns_node_holds(stage):
    dns_node = stage.node("m2", xds=None, witness={"lease": "300s", "heartbeat": "1s"})
    manager = stage.node("m1", dns=None)

    async def pending_incidents():
        return [
            each for each in (await stage.ask(manager))["incidents"] if each["kind"] == "deletion-pending"
        ]

    async def is_resolved():
        return not await pending_incidents()

    async with running(dns_node) as dns_app:
        await stage.settled(dns_node)
        await stage.etcd.wipe(token="another")
        await until(lambda: dns_app.world.held)
        async with running(manager) as manager_app, stage.client(manager) as client:
            await until_answered(pending_incidents)
            (incident,) = await pending_incidents()
            assert not manager_app.world.held
            assert "m2" in incident["reaction"]
            assert "config/globalservice/shop/web" in (await stage.ask(manager))["held"]

            response = await client.post("confirm", {"reason": "the resources are retired"})

            assert response["confirmed"] > 5
            await until(lambda: not dns_app.world.held)
            await until_answered(is_resolved)
