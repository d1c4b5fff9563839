# SPDX-License-Identifier: Apache-2.0
"""Calls between two clusters, and their incidents, while one has only an intermediate in its trust bundle."""

import aiohttp
import pytest

from gtm.incidents.certificates import certificate_incidents
from gtm.incidents.control_plane import process_incidents
from gtm.incidents.facts import LocalProcessHealth
from tests.integration.agent.two_clusters import two_clusters
from tests.support.company_pki import CompanyPki
from tests.support.envoy import eventually
from tests.support.pki import cluster_trust_domain

pytestmark = [pytest.mark.integration, pytest.mark.faults]


async def has_incidents(fleet, *kinds):
    def incidents():
        world, facts = fleet.manager.world, LocalProcessHealth()
        return [*certificate_incidents(world, facts), *process_incidents(world, facts)]

    await eventually(lambda: tuple(each.kind for each in incidents()) == kinds, f"incidents {kinds}")
    assert all("add the certificate of 'CN=Company Root'" in each.summary for each in incidents())


async def us_reaches_eu(fleet):
    url = f"http://{fleet.us.address}:{fleet.us.egress}/body"
    try:
        async with aiohttp.request("GET", url, headers={"Host": "db.shop.global:80"}) as response:
            return response.status == 200
    except aiohttp.ClientError:
        return False


async def test_an_intermediate_alone_opens_an_incident_and_never_replaces_a_usable_bundle(tmp_path):
    company = CompanyPki("RSA-2048", "RSA-2048")

    def issue(fleet, *bundle):
        prefix, directory = f"spiffe://{cluster_trust_domain('eu')}/gtm", fleet.pki.agent_folder("eu")
        company.write(directory / "gateway", f"{prefix}/gateway/eu", bundle=bundle)
        names = ("agent.gtm.internal",)
        company.write(directory / "cluster", f"{prefix}/agent/eu", bundle=bundle, dns_names=names)

    async with two_clusters(tmp_path, lambda fleet: issue(fleet, "intermediate")) as fleet:
        await fleet.record("eu")
        await fleet.eu.reports(is_open=True)
        await has_incidents(fleet, "identity-unusable")
        assert not await us_reaches_eu(fleet)

        issue(fleet, "intermediate", "root")
        await has_incidents(fleet)
        await eventually(lambda: us_reaches_eu(fleet), "the call works with the root")

        issue(fleet, "intermediate")
        await has_incidents(fleet, "identity-unusable")
        issue(fleet, "intermediate", "root")
        await has_incidents(fleet)
        await fleet.eu.kill_agent()
        issue(fleet, "intermediate")
        await fleet.eu.start_agent()
        await fleet.record("eu")
        await fleet.eu.reports(is_open=True)
        await fleet.us.envoy.kill()  # A new gateway needs a new handshake.
        await fleet.us.start_envoy()
        await eventually(lambda: us_reaches_eu(fleet), "the call still works")
        await has_incidents(fleet, "identity-unusable")
