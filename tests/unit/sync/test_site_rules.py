# SPDX-License-Identifier: Apache-2.0
"""Rules about sites in Git and in deletions, through the real API."""

import pytest
import yaml

from gtm.model.errors import GtmError
from gtm.policy.closed_access.site_rules import FUTURE_SITES_ANNOTATION
from tests.support.fleet_api import memory_api
from tests.unit.control.writes.test_site_rules import SITES, web, zone
from tests.unit.sync.test_undone_versions import MANIFEST, Fleet


async def test_sync_rejects_only_the_object_that_forbids_an_unknown_site():
    routing = {"policy": {"forbiddenClusters": ["west"]}}
    async with memory_api(MANIFEST) as (client, backend):
        fleet = Fleet(client, backend)
        fleet.eu.set("cart", 80)
        fleet.eu.set("web", 80, routing=routing)
        await fleet.sync(fleet.eu)
        assert "no site is named west" in fleet.eu.conditions["web"]["message"]
        assert (await fleet.port("cart"), await fleet.port("web")) == (80, None)

        fleet.eu.set("web", 80, {FUTURE_SITES_ANNOTATION: "west"}, routing=routing)
        await fleet.sync(fleet.eu)
        assert await fleet.port("web") == 80


async def test_a_forbidden_site_can_be_deleted_but_not_its_region_alone():
    manifests = yaml.safe_dump_all([zone(), *SITES, web(forbiddenRegions=["us"])])
    deletion = {"documents": [("Cluster", "", "nyc")]}
    async with memory_api(manifests) as (client, _):
        with pytest.raises(GtmError, match="remove those targets first"):
            await client.delete("documents", deletion)
        await client.post("documents", {"text": yaml.safe_dump(web("fra", forbiddenRegions=["us"]))})
        assert (await client.delete("documents", deletion))["deleted"] == ["Cluster/nyc"]
