# SPDX-License-Identifier: Apache-2.0
"""Rules about sites in Git and in deletions, through the real API."""

import yaml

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


async def test_deleting_the_cluster_of_a_forbidden_target_warns_and_is_not_blocked():
    manifests = yaml.safe_dump_all([zone(), *SITES, web(forbiddenRegions=["us"])])
    async with memory_api(manifests) as (client, _):
        response = await client.delete("documents", {"documents": [("Cluster", "", "nyc")]})
        assert response["deleted"] == ["Cluster/nyc"]
        assert any("nyc has no region" in finding for finding in response["findings"])
