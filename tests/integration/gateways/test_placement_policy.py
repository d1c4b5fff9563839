# SPDX-License-Identifier: Apache-2.0
"""A cluster that `routing.policy` excludes serves nothing, even when every allowed backend is down."""

from dataclasses import replace

import pytest

from gtm.routing.compute import compute_plan
from gtm.xds.phased_updates.phases import WITHDRAWAL_HOLD_S
from tests.integration.gateways.mesh import ask
from tests.support.gateway_world import route, service_document
from tests.unit.routing.worlds import world

pytestmark = pytest.mark.integration


def restricted(policy):
    return service_document("shop/web", ["web.example.com"], spec={"routing": {"policy": policy}})


async def responses(session, site):
    """Return the statuses and serving clusters of requests to the egress and public listeners."""
    results = set()
    for side, host in [("egress", "web.shop.global"), ("public", "web.example.com")] * 5:
        status, _, body = await ask(session, site, side=side, host=host)
        results.add((status, str(body.get("backend", "")).partition("/")[0]))
    return results


async def test_a_forbidden_cluster_is_no_last_resort_for_its_own_callers(mesh, session):
    for backend in mesh.sites["us"].backends["shop/web"]:
        await backend.close()
    for policy in ({"forbiddenClusters": ["eu"]}, {"residency": {"eu-region": ["us-region"]}}):
        service = restricted(policy)
        regions = {name: f"{name}-region" for name in mesh.sites}
        plan, _ = compute_plan(world(service.spec.routing, healthy={"eu": 2, "us": 2}, regions=regions))
        # The second set of routes is that of a service that is not planned yet.
        for routes in (plan.services["shop/web"].routes, ()):
            mesh.publish(services=(service,), routes={"shop/web": routes})
            await mesh.settle()
            assert await responses(session, mesh.sites["eu"]) == {(503, "")}, policy
    mesh.publish(services=(restricted({}),))
    await mesh.settle()
    assert await responses(session, mesh.sites["eu"]) == {(200, "eu")}


async def test_a_forbidden_cluster_rejects_a_peer_that_has_older_routes(mesh, session):
    mesh.route("shop/web", route("us", {"eu": 100}, ["us"]))
    await mesh.settle()
    assert await responses(session, mesh.sites["us"]) == {(200, "eu")}
    eu = mesh.sites["eu"]
    eu.publish(replace(mesh.fleet, services=(restricted({"forbiddenClusters": ["eu"]}),)))
    long_ago = {host: since - WITHDRAWAL_HOLD_S for host, since in eu.state.withdrawn_at_s_by_host.items()}
    eu.state = replace(eu.state, withdrawn_at_s_by_host=long_ago)
    eu.refresh()
    await mesh.settle()
    assert await responses(session, mesh.sites["us"]) == {(404, "")}
