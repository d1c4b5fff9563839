# SPDX-License-Identifier: Apache-2.0
"""A real Envoy whose bootstrap is too old keeps serving, but cannot become a second writer."""

import pytest

from gtm.incidents.minimum_version import minimum_version_incidents
from gtm.xds.resources.names import INTERNAL_LISTENERS, RESPONSE_COUNTS
from tests.integration.agent.test_single_active import post, post_to_ingress_of_us, served_by
from tests.integration.agent.two_clusters import two_clusters
from tests.support.envoy import REPORTS_LOAD, eventually
from tests.support.tcp_backend import dial

pytestmark = pytest.mark.integration


async def test_an_old_gateway_serves_only_the_active_cluster_and_confirms_no_closure(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        eu, us = fleet.eu, fleet.us
        await fleet.record("eu")
        await eu.reports(is_open=True)
        assert not list(minimum_version_incidents(fleet.manager.world))
        # The oldest bootstrap, and the newest that is too old.
        for site, marker in (
            (eu, INTERNAL_LISTENERS),
            (us, RESPONSE_COUNTS if REPORTS_LOAD else INTERNAL_LISTENERS),
        ):
            await site.envoy.kill()
            site.envoy = await site.start_envoy(without_marker=marker)

        def are_both_reported():
            found = minimum_version_incidents(fleet.manager.world)
            return [incident.clusters for incident in found] == [("eu", "us")]

        await eventually(are_both_reported, "one incident names both gateways")
        for site in (eu, us):
            await served_by(site.name, site.address, fleet.other_port)
            await served_by("eu", site.address, fleet.db_port)
            assert await post(site) == "eu"
        assert await post_to_ingress_of_us(fleet) == "eu"

        session = await dial(eu.address, fleet.db_port)
        assert await session.echo("write")
        await fleet.close_eu()
        for site in (eu, us):
            await served_by("", site.address, fleet.db_port)
        await session.close()
        await eu.reports(is_open=False, unconfirmed=("gw",))

        await fleet.record("us")
        for site in (eu, us):
            await served_by("us", site.address, fleet.db_port)
        await eu.reports(is_open=False, unconfirmed=("gw",))
        await eu.envoy.kill()
        await eu.start_envoy()
        await eu.reports(is_open=False)
