# SPDX-License-Identifier: Apache-2.0
"""The upgrade check reads public listeners and stored restrictions from a manager of the previous release."""

import pytest

from gtm.api.upgrade_check import closed_by_upgrade
from gtm.model.ids import ServiceKey
from gtm.model.public_https import PublicHttps
from gtm.model.report import GatewayStatus
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, started
from tests.support.closed_access import CASES, REJECTED_WHEN_NEW, text_of
from tests.support.records import report
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = pytest.mark.integration


async def test_each_resource_is_named_unless_the_listeners_are_known_to_see_https(stage):
    cases = {"https-only": CASES["https-only"], **REJECTED_WHEN_NEW}
    manifests = [each for case in cases.values() for each in (*case.others, case.affected)]
    puts = [Put(keys.gateway_status("eu", "gw-0"), codec.encode(GatewayStatus(connected=True)))]
    puts += [
        Put(
            keys.service_report("eu", ServiceKey(each["metadata"]["namespace"], "web")),
            codec.encode(report(4, 4)),
        )
        for each in manifests
        if each["kind"] == "GlobalService"
    ]
    await stage.store.commit((), puts)
    node = stage.node("m1", dns=None)
    async with started(node, env=old_release(PREVIOUS).environment), stage.client(node) as client:
        await stage.settled(node)
        await client.post("documents", {"text": text_of(*manifests), "force": True, "reason": "test"})
        await stage.settled(node)

        async def named(https):
            found = await closed_by_upgrade(client, installed_https=dict.fromkeys(ADDRESSES, https))
            return {closed.cause: str(closed.resource.key) for closed in found if closed.cause in cases}

        expected = {cause: case.name for cause, case in cases.items()}
        assert await named(PublicHttps.UNKNOWN) == expected, (await client.get("plan"))["clusters"]
        assert await named(PublicHttps.NEVER) == expected
        assert (await named(PublicHttps.ALWAYS)).keys() == REJECTED_WHEN_NEW.keys()
