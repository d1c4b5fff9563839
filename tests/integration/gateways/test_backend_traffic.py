# SPDX-License-Identifier: Apache-2.0
"""Real gateways report the traffic that reaches their own cluster's endpoints, and no other."""

from contextlib import AsyncExitStack

import pytest

from tests.integration.gateways.mesh import ask, running_mesh
from tests.integration.gateways.streams import StreamBackend
from tests.integration.gateways.test_partners import EU, US, eu_at_us, owner, us_at_eu
from tests.integration.gateways.test_tcp import DB, tcp_service
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.ports import free_port
from tests.support.tcp_backend import dial

pytestmark = pytest.mark.integration
WEB = "shop/web"


def open_traffic(site):
    latest = site.loads[-1].backend_traffic if site.loads else {}
    return {name: (traffic.connections, bool(traffic.streams)) for name, traffic in latest.items()}


async def test_connections_and_streams_count_in_the_cluster_that_serves_them(tmp_path, pki, session):
    port = free_port("127.0.61.1")
    services = (tcp_service(DB, port), service_document(WEB))
    routes = dict.fromkeys((DB, WEB), tuple(route(name, {"us": 100}) for name in ("eu", "us")))
    async with (
        running_mesh(tmp_path, pki, ["eu", "us"], services, routes, 1) as mesh,
        AsyncExitStack() as stack,
    ):
        eu, us = mesh.sites.values()
        await us.backends[WEB][0].close()
        us.backends[WEB] = [await StreamBackend("us").start(us.address)]
        us.refresh()
        await mesh.settle()
        url = f"http://{us.address}:{us.ports['egress']}/socket"
        await stack.enter_async_context(session.ws_connect(url, headers={"host": "web.shop.global"}))
        for site in (eu, us):
            stack.push_async_callback((await dial(site.address, port)).close)
        mesh.route(DB, *(route(name, {"eu": 100}) for name in ("eu", "us")))
        await mesh.settle()
        stack.push_async_callback((await dial(us.address, port)).close)
        expected = [{DB: (1, False)}, {DB: (2, False), WEB: (0, True)}]
        await eventually(lambda: [open_traffic(eu), open_traffic(us)] == expected, "the open connections")
        assert mesh.refusals == []


async def test_calls_of_partners_and_local_callers_count(tmp_path, pki, session):
    async with owner(tmp_path / "eu", pki, "eu") as ours, owner(tmp_path / "us", pki, "us") as theirs:
        eu, us = ours.sites["eu"], theirs.sites["us"]
        ours.publish(policies=(us_at_eu(),), partners={US: pki.bundles()[US]})
        theirs.publish(policies=(eu_at_us(eu),), partners={EU: pki.bundles()[EU]})
        await ours.settle()
        await theirs.settle()
        assert (await ask(session, us, host="web.shop.acme.global"))[0] == 200
        assert (await ask(session, us, host="secret.shop.global"))[0] == 200

        def called(site):
            return {
                name
                for load in site.loads
                for name, traffic in load.backend_traffic.items()
                if traffic.requests_per_second
            }

        await eventually(lambda: (called(eu), called(us)) == ({WEB}, {"shop/secret"}), "both calls")
