# SPDX-License-Identifier: Apache-2.0
"""A gateway whose agent is down keeps trying to connect, at short intervals."""

import pytest

from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import render_bootstrap
from tests.support.envoy import Envoy, eventually
from tests.support.pki import cluster_trust_domain, make_pki
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

ATTEMPTS = 15
"""With Envoy's default backoff of up to 30 s, this many attempts take over two minutes."""


async def test_a_gateway_does_not_back_off_for_long_while_its_agent_is_down(tmp_path):
    admin = f"127.0.0.1:{free_port()}"
    bootstrap = render_bootstrap(
        node_id="eu-gw-1",
        cluster="eu",
        trust_domain=cluster_trust_domain("eu"),
        locality=Locality("eu"),
        agent_address=f"127.0.0.1:{free_port()}",
        identity_source=make_pki(tmp_path / "pki", ["eu"]).agent_folder("eu") / "gateway",
        admin_address=admin,
        send_load_reports=False,
    )
    envoy = await Envoy.start(tmp_path / "envoy", bootstrap, admin)

    async def tried_often() -> bool:
        return sum((await envoy.counters("gtm-agent.upstream_cx_connect_fail")).values()) >= ATTEMPTS

    try:
        await eventually(tried_often, f"{ATTEMPTS} attempts to connect")
    finally:
        await envoy.kill()
