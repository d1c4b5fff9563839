# SPDX-License-Identifier: Apache-2.0
"""Users often request a CNAME of the steered name."""

import json

import pytest

from tests.integration.dns_guides.shell import needs
from tests.support.drill_sites import HOST, OTHER_HOST, manifest, scenario
from tests.support.peer_nodes import own_service

pytestmark = [*needs("dig", "openssl", "unbound"), pytest.mark.faults]


async def test_the_survivors_are_tried_for_a_cname_of_the_steered_name(shell):
    alias = json.dumps({"name": "blog", "type": "CNAME", "values": [f"{HOST}."]})
    text = manifest().replace(OTHER_HOST, "news.shop.test").replace('"records": [', f'"records": [{alias}, ')
    async with own_service(shell, text) as sites:
        shell.write("ns1/drill.yaml", scenario(url=f"https://{OTHER_HOST}/cart"))
        await sites.set_fault("us", "503")
        probed = await shell.run("gtm drill plan drill.yaml --probe", "ns1")
        assert (probed.code, "HTTP 503" in probed.out) == (3, True), probed

        await sites.set_fault("us", None)
        assert "HTTP 200" in await shell.output("gtm drill plan drill.yaml --probe", "ns1")
