# SPDX-License-Identifier: Apache-2.0
"""A real gateway keeps the residency rule and site order of its public clients, also when its pods fail."""

import pytest

from gtm.routing.compute import compute_plan
from tests.integration.gateways.mesh import ask, running_mesh
from tests.support.gateway_world import service_document
from tests.support.pki import make_pki
from tests.unit.routing.worlds import client_map_of_regions, world

pytestmark = pytest.mark.integration

HOST, CLUSTERS = "web.example.com", ("ap", "eu", "us")
REGIONS = {name: f"{name}-region" for name in CLUSTERS}


async def test_a_failover_keeps_a_client_within_its_allowed_regions(tmp_path, session):
    pki, clients = make_pki(tmp_path / "pki", CLUSTERS), client_map_of_regions(*REGIONS.values())
    async with running_mesh(tmp_path, pki, CLUSTERS, (service_document("shop/web", [HOST]),), {}) as mesh:

        async def served_by(residency, healthy, orders=None):
            routing = {"strategy": "failover", "order": ["us", "eu", "ap"], "orderByLocality": orders}
            routing["policy"] = {"residency": residency}
            service = service_document("shop/web", [HOST], spec={"routing": routing})
            state = world(healthy=healthy, total=2, regions=REGIONS)
            documents = state.documents.update({clients.key: clients, service.key: service})
            routes = compute_plan(state.evolve(documents=documents))[0].services["shop/web"].routes
            for name, site in mesh.sites.items():
                site.unhealthy = {each.name for each in site.backends["shop/web"] if not healthy[name]}
                for backend in site.backends["shop/web"]:
                    backend.status = 200 if healthy[name] else 503
            mesh.publish(services=(service,), policies=(clients,), routes={"shop/web": routes})
            await mesh.settle()
            responses = [await ask(session, mesh.sites["ap"], side="public", host=HOST) for _ in range(20)]
            return {body["backend"].partition("/")[0] for status, _, body in responses if status == 200}

        rule = {"eu-region": ["eu-region", "ap-region"]}
        assert await served_by(rule, {"ap": 0, "eu": 2, "us": 2}) == {"eu"}
        assert await served_by(rule, {"ap": 0, "eu": 0, "us": 2}) == set()
        assert await served_by({}, {"ap": 0, "eu": 0, "us": 2}) == {"us"}
        orders = {"eu-region": ["ap", "eu"]}
        assert await served_by({}, {"ap": 2, "eu": 2, "us": 2}, orders) == {"ap"}
        assert await served_by({}, {"ap": 0, "eu": 2, "us": 2}, orders) == {"eu"}
        assert await served_by({}, {"ap": 0, "eu": 0, "us": 2}, orders) == set()
        assert await served_by({}, {"ap": 2, "eu": 0, "us": 2}, {"ap-region": ["eu"]}) == set()
