# SPDX-License-Identifier: Apache-2.0
"""Most clusters fail their checks, because of a wrong path or of a release that breaks them."""

from collections import Counter

import pytest

from gtm.model.document import Routing
from gtm.model.reason import Reason
from tests.integration.gateways.mesh import ask, running_mesh, within
from tests.support.gateway_world import service_document
from tests.support.pki import make_pki
from tests.unit.routing import worlds

pytestmark = pytest.mark.integration

CALLS = 180


async def test_callers_keep_the_planned_share_in_their_own_cluster(mesh, session):
    for site in mesh.sites.values():
        site.unhealthy = {backend.name for backend in site.backends["shop/web"]}
    for declined, outcome in (({"eu": 999.0, "us": 999.0}, Reason.PANIC), ({}, Reason.FAIL_OPEN)):
        ledgers = worlds.facts(declined=declined)
        world = worlds.world(Routing(), healthy={"eu": 0, "us": 0}, service_ledgers=ledgers)
        route = worlds.route(world, worlds.cluster_source("eu"))
        assert (route.outcome.reason, route.weights) == (outcome, {"eu": 50, "us": 50})
        mesh.route("shop/web", route)
        await mesh.settle()
        responses = [await ask(session, mesh.sites["eu"]) for _ in range(CALLS)]
        served = Counter((status, headers.get("x-gtm-cluster")) for status, headers, _ in responses)
        assert set(served) == {(200, "eu"), (200, "us")}, served
        assert within(served[200, "eu"], CALLS, 0.5), served


@pytest.mark.parametrize(
    ("routing", "recorded"),
    [
        (Routing(strategy="failover", order=("eu", "us", "ap")), {}),
        (Routing(), {"failing_requests": ("ap", "us")}),
    ],
    ids=["idle standbys", "busy clusters"],
)
async def test_no_request_reaches_the_clusters_that_a_release_broke(tmp_path, session, routing, recorded):
    names = ["ap", "eu", "us"]
    ledgers = worlds.facts(declined={"ap": 999.0, "us": 999.0}, **recorded)
    world = worlds.world(routing, healthy={"ap": 0, "eu": 10, "us": 0}, service_ledgers=ledgers)
    routes = {"shop/web": tuple(worlds.route(world, worlds.cluster_source(name)) for name in names)}
    services = (service_document("shop/web", ["web.example.com"]),)
    async with running_mesh(tmp_path, make_pki(tmp_path, names), names, services, routes) as mesh:
        for site in (mesh.sites["ap"], mesh.sites["us"]):
            site.unhealthy = {backend.name for backend in site.backends["shop/web"]}
        mesh.publish()
        await mesh.settle()
        responses = [await ask(session, site) for site in mesh.sites.values() for _ in range(30)]
    assert {(status, headers.get("x-gtm-cluster")) for status, headers, _ in responses} == {(200, "eu")}
