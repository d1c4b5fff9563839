# SPDX-License-Identifier: Apache-2.0
"""The upgrade check names the secrets that the previous release's health checks send in plaintext."""

import pytest

from gtm.api.upgrade_check import check_upgrade
from gtm.policy.load import load_documents
from tests.integration.manager.stage import started
from tests.support.closed_access import resource, text_of
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = pytest.mark.integration


async def test_a_secret_that_a_check_sends_in_plaintext_is_named_unless_the_file_asks_for_http(stage):
    def manifest(**check):
        check["headers"] = [{"name": "X-Key", "valueFile": "shop/token"}]
        spec = {"hosts": ["www.shop.test"], "targets": [{"cluster": "eu", "address": "127.0.0.1"}]}
        return text_of(resource("GlobalService", "shop/web", spec | {"healthCheck": check}))

    node = stage.node("m1", dns=None)
    async with started(node, env=old_release(PREVIOUS).environment), stage.client(node) as client:
        await stage.settled(node)
        await client.post("documents", {"text": manifest(), "force": True, "reason": "test"})
        await stage.settled(node)

        async def named(documents):
            return [finding.document for finding in (await check_upgrade(client, documents)).plaintext]

        assert await named([]) == ["GlobalService/shop/web"]
        assert await named(load_documents(manifest())[0]) == ["GlobalService/shop/web"]
        assert await named(load_documents(manifest(protocol="HTTP"))[0]) == []
