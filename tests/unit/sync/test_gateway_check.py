# SPDX-License-Identifier: Apache-2.0
"""Sync cannot store an error in the gateways' configuration, and the error blocks no other object."""

import pytest

from gtm.sync.kubernetes_client import ObjectListing
from tests.support.fleet_api import memory_api
from tests.support.invalid_filters import LEGACY_CLUSTER, ROUTE_TO_LEGACY
from tests.unit.sync.test_undone_versions import MANIFEST, Cluster, Fleet


class ClusterWithFilters(Cluster):
    filters = ()

    async def list(self, place, selector):
        if place[2] != "envoyfilters":
            return await super().list(place, selector)
        objects = [each.model_dump(mode="json", by_alias=True, exclude_unset=True) for each in self.filters]
        for each in objects:
            each["metadata"] |= {"uid": each["metadata"]["name"], "generation": 1}
        return ObjectListing(objects, "1")


@pytest.fixture
async def fleet():
    async with memory_api(MANIFEST) as (client, backend):
        fleet = Fleet(client, backend)
        fleet.eu = ClusterWithFilters("eu")
        for name in ("web", "cart"):
            fleet.eu.set(name, 80, hosts=[f"{name}.example.com"])
        await fleet.sync(fleet.eu)
        yield fleet


async def push(fleet, port, *filters):
    """Commit the filters beside an edit of another service, and return the names of the stored filters."""
    fleet.eu.filters = filters
    fleet.eu.set("cart", port)
    await fleet.sync(fleet.eu)
    assert await fleet.port("cart") == port
    return {each["metadata"]["name"] for each in await fleet.client.get("documents", kind="EnvoyFilter")}


async def blocked(fleet):
    incidents = (await fleet.client.get("status"))["incidents"]
    return [each["summary"] for each in incidents if each["kind"] == "deletion-blocked"]


async def test_sync_neither_adds_an_invalid_filter_nor_deletes_one_that_another_needs(fleet):
    assert await push(fleet, 81, ROUTE_TO_LEGACY) == set()
    assert await push(fleet, 82, ROUTE_TO_LEGACY, LEGACY_CLUSTER) == {"route", "legacy"}
    assert await push(fleet, 83, ROUTE_TO_LEGACY) == {"route", "legacy"}
    (summary,) = await blocked(fleet)
    assert "missing Envoy cluster legacy" in summary
    await push(fleet, 84)
    assert await push(fleet, 85) == set()
    assert await blocked(fleet) == []
