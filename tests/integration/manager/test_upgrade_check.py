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
from tests.support.closed_access import (
    CASES,
    REJECTED_WHEN_NEW,
    Case,
    accepted,
    public_service,
    resource,
    text_of,
)
from tests.support.invalid_filters import AUTHORIZER
from tests.support.records import report
from tests.unit.xds.patched import patch
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = pytest.mark.integration


def without_its_authorizer(name, **value):
    return resource("EnvoyFilter", name, {"configPatches": [patch("HTTP_FILTER", "ADD", AUTHORIZER | value)]})


ACCESS_LOG = {
    "@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua",
    "inline_code": "-- outbound|80||gone.logs.svc.cluster.local",
}
INVALID_FILTER = Case(
    without_its_authorizer("checked/web"),
    [
        public_service("checked"),
        without_its_authorizer("checked/zz-harmless", typed_config=ACCESS_LOG),
        accepted(without_its_authorizer("checked/zz-accepted"), "invalid-filter"),
        without_its_authorizer("without-services/zz"),
    ],
    [],
)


async def test_each_resource_is_named_unless_the_listeners_are_known_to_see_https(stage):
    cases = {"https-only": CASES["https-only"], "invalid-filter": INVALID_FILTER, **REJECTED_WHEN_NEW}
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
            assert [closed.cause for closed in found].count("invalid-filter") == 1
            return {closed.cause: str(closed.resource.key) for closed in found if closed.cause in cases}

        expected = {cause: case.name for cause, case in cases.items()}
        assert await named(PublicHttps.UNKNOWN) == expected, (await client.get("plan"))["clusters"]
        assert await named(PublicHttps.NEVER) == expected
        assert (await named(PublicHttps.ALWAYS)).keys() == cases.keys() - {"https-only"}
