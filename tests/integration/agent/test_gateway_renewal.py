# SPDX-License-Identifier: Apache-2.0
"""A gateway runs for longer than the certificate with which it connected to its agent."""

import asyncio
import time

import pytest

from tests.integration.agent.two_clusters import two_clusters

pytestmark = [pytest.mark.integration, pytest.mark.faults]

LIFETIME_S = 40


async def test_a_gateway_confirms_a_switchover_after_its_first_certificate_has_expired(tmp_path):
    async with two_clusters(tmp_path) as fleet:
        pki, eu = fleet.pki, fleet.eu
        await eu.envoy.kill()
        usual_ttl_s, pki.ttl_s = pki.ttl_s, LIFETIME_S
        pki.renew(pki.gateway("eu"))
        expires_at = time.time() + LIFETIME_S
        envoy = await eu.start_envoy()
        await fleet.record("eu")
        await eu.reports(is_open=True)
        failures = await envoy.counters("cds.update_failure")
        assert failures

        pki.ttl_s = usual_ttl_s
        pki.renew(pki.gateway("eu"))
        await asyncio.sleep(expires_at + 1 - time.time())
        await fleet.close_eu()
        await eu.reports(is_open=False)
        assert await envoy.counters("cds.update_failure") == failures, "the xDS stream was interrupted"
