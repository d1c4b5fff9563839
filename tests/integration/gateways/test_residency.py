# SPDX-License-Identifier: Apache-2.0
"""A real gateway keeps the residency rules and site orders of clients and callers, also when pods fail."""

import pytest

from gtm.routing.compute import compute_plan
from tests.integration.gateways.mesh import ask, running_mesh
from tests.support.gateway_world import policy_document, service_document
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.tcp_backend import answers
from tests.unit.routing.worlds import client_map_of_regions, world

pytestmark = pytest.mark.integration

HOST, CLUSTERS = "web.example.com", ("ap", "eu", "us")
REGIONS = {name: f"{name}-region" for name in CLUSTERS}
SESSIONS = policy_document(f"""
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{namespace: shop, name: web}}
spec:
  parentRefs: [{{name: front}}, {{group: "", kind: Service, name: web}}]
  hostnames: [{HOST}]
  rules:
  - sessionPersistence: {{type: Header, sessionName: x-site}}
    backendRefs: [{{name: web}}]
""")


async def publish(mesh, healthy, *, protocol="HTTP", port=80, policies=(), **routing):
    """Give the gateways the real plan for these numbers of healthy endpoints."""
    routing = {"strategy": "failover", "order": ["us", "eu", "ap"], **routing}
    service = service_document("shop/web", [HOST], protocol=protocol, port=port, spec={"routing": routing})
    state, clients = (
        world(healthy=healthy, total=2, regions=REGIONS),
        client_map_of_regions(*REGIONS.values()),
    )
    documents = state.documents.update({clients.key: clients, service.key: service})
    plan = compute_plan(state.evolve(documents=documents))[0].services["shop/web"]
    for name, site in mesh.sites.items():
        site.unhealthy = {each.name for each in site.backends["shop/web"] if not healthy[name]}
        for backend in site.backends["shop/web"]:
            backend.status = 200 if healthy[name] else 503
    mesh.publish(
        services=(service,),
        policies=(clients, *policies),
        routes={"shop/web": plan.routes},
        public_routes={"shop/web": plan.public_routes},
    )
    await mesh.settle()


async def test_a_failover_keeps_clients_and_callers_within_their_own_sites(tmp_path, session):
    pki = make_pki(tmp_path / "pki", CLUSTERS)
    async with running_mesh(tmp_path, pki, CLUSTERS, (service_document("shop/web", [HOST]),), {}) as mesh:

        async def serving(**request):
            responses = [await ask(session, mesh.sites["ap"], **request) for _ in range(20)]
            return {body["backend"].partition("/")[0] for status, _, body in responses if status == 200}

        async def served_by(residency, healthy, orders=None):
            await publish(mesh, healthy, policy={"residency": residency}, orderByLocality=orders)
            return await serving(side="public", host=HOST)

        rule = {"eu-region": ["eu-region", "ap-region"]}
        assert await served_by(rule, {"ap": 0, "eu": 2, "us": 2}) == {"eu"}
        assert await served_by(rule, {"ap": 0, "eu": 0, "us": 2}) == set()
        assert await served_by({}, {"ap": 0, "eu": 0, "us": 2}) == {"us"}
        orders = {"eu-region": ["ap", "eu"]}
        assert await served_by({}, {"ap": 2, "eu": 2, "us": 2}, orders) == {"ap"}
        assert await served_by({}, {"ap": 0, "eu": 2, "us": 2}, orders) == {"eu"}
        assert await served_by({}, {"ap": 0, "eu": 0, "us": 2}, orders) == set()
        assert await serving() == {"us"}, "callers without an order follow the strategy"

        orders = {"ap-region": ["eu"], "us-region": ["ap"]}
        assert await served_by({}, {"ap": 2, "eu": 2, "us": 2}, orders) == {"ap"}
        assert await serving() == {"eu"}
        assert await served_by({}, {"ap": 2, "eu": 0, "us": 2}, orders) == {"ap"}
        assert await serving() == set()

        orders = {"ap-region": ["ap", "eu"], "us-region": ["us", "ap"]}
        assert await served_by({}, {"ap": 2, "eu": 2, "us": 2}, orders) == {"ap"}
        assert await serving() == {"ap"}
        await publish(mesh, {"ap": 2, "eu": 2, "us": 2}, policies=[SESSIONS], orderByLocality=orders)
        assert await serving(headers={"x-site": "eu"}) == {"eu"}
        assert await serving(side="public", host=HOST, headers={"x-site": "eu"}) == {"ap"}
        await publish(mesh, {"ap": 2, "eu": 2, "us": 2}, orderByLocality=orders)
        for backend in mesh.sites["ap"].backends["shop/web"]:
            await backend.close()
        assert await serving() == {"eu"}, "callers fail over before the plan changes"
        assert await serving(side="public", host=HOST) == set()
        assert await served_by({}, {"ap": 0, "eu": 2, "us": 2}, orders) == set()
        assert await serving() == {"eu"}
        assert await served_by({}, {"ap": 0, "eu": 2, "us": 2}) == {"us"}
        assert mesh.refusals == []


async def test_a_public_tcp_port_follows_the_order_of_its_clients(tmp_path):
    pki, port = make_pki(tmp_path / "pki", CLUSTERS), free_port("127.0.61.1")
    service = service_document("shop/web", [HOST], protocol="TCP", port=port)
    async with running_mesh(tmp_path, pki, CLUSTERS, (service,), {}) as mesh:
        for healthy, expected in ((2, "ap"), (0, "eu")):
            endpoints, orders = {"ap": healthy, "eu": 2, "us": 2}, {"eu-region": ["ap", "eu"]}
            await publish(mesh, endpoints, protocol="TCP", port=port, orderByLocality=orders)
            assert (await answers(mesh.sites["ap"].address, port)).partition("/")[0] == expected
        assert mesh.refusals == []
