# SPDX-License-Identifier: Apache-2.0
"""A service with several ports on real gateways: each is routed separately, and all fail over together."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

import aiohttp
import grpc
import pytest
import pytest_asyncio

from gtm.model.document import Document, GlobalService
from gtm.model.document.global_service import PUBLIC_PORTS
from gtm.model.plan import Route
from gtm.policy.load import load_documents
from tests.integration.gateways import mesh as gateways
from tests.integration.gateways.mesh import Mesh, Site, running_mesh
from tests.integration.gateways.streams import GrpcBackend
from tests.integration.gateways.test_security import access
from tests.support.envoy import Backend
from tests.support.gateway_world import route, service_document
from tests.support.pki import LabPki
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

WEB = "shop/web"
SQL = free_port("127.0.61.1")
PORTS = [
    {"name": "http", "port": 80},
    {"name": "rpc", "port": 9090, "protocol": "GRPC"},
    {"name": "admin", "port": 8081},
    {"name": "sql", "port": SQL, "protocol": "TCP"},
]
HOME = (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))
AWAY = (route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}, ["eu"]))


def web_service(public_ports: str) -> GlobalService:
    service = service_document(WEB, ["web.example.com", "*.web.test"], request=None, spec={"ports": PORTS})
    metadata = service.metadata.model_copy(update={"annotations": {PUBLIC_PORTS: public_ports}})
    return service.model_copy(update={"metadata": metadata})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu and us with two endpoints each, the second one of subset v2; each port is a server by itself."""
    services = (web_service(f"9090,8081,{SQL}"),)
    folder, others = tmp_path_factory.mktemp("ports"), []
    async with running_mesh(folder, pki, ["eu", "us"], services, {WEB: HOME}) as found:
        for site in found.sites.values():
            for backend in site.backends[WEB]:
                name = backend.name
                rpc = await GrpcBackend(f"{name}:rpc").start(site.address)
                admin = await Backend(f"{name}:admin").start(site.address)
                sql = await TcpBackend(f"{name}:sql").start(site.address)
                site.further[name] = {80: backend.port, 9090: rpc.port, 8081: admin.port, SQL: sql.port}
                others += [rpc, admin, sql]
            site.labels[f"{site.name}/{WEB}/1"] = {"version": "v2"}
        yield found
        for one in others:
            await one.close()
        assert found.refusals == []


@pytest_asyncio.fixture(loop_scope="module")
async def mesh(running: Mesh) -> Mesh:
    """The mesh, reset to its initial state."""
    running.publish(routes={WEB: HOME}, policies=(), services=(web_service(f"9090,8081,{SQL}"),))
    await running.settle()
    return running


async def web(
    site: Site,
    port: int | None = 80,
    side: str = "egress",
    path: str = "/",
    headers: dict[str, str] | None = None,
) -> str:
    """Return the backend that serves a request for a port, or the status if no backend does."""
    name = "web.example.com" if side == "public" else "web.shop.global"
    host = name if port is None else f"{name}:{port}"
    async with aiohttp.ClientSession() as session:
        status, _, body = await gateways.ask(session, site, side=side, host=host, path=path, headers=headers)
        return str(body["backend"]) if status == 200 else str(status)


async def call(site: Site, side: str = "egress") -> str:
    """Return the backend that serves a gRPC call."""
    name = "web.example.com" if side == "public" else "web.shop.global"
    options = [("grpc.default_authority", f"{name}:9090"), ("grpc.use_local_subchannel_pool", 1)]
    async with grpc.aio.insecure_channel(f"{site.address}:{site.ports[side]}", options=options) as channel:
        return (await channel.unary_unary("/echo.Echo/Say")(b"", timeout=45)).decode()


async def who(site: Site, side: str = "egress") -> dict[str, str]:
    """Return the cluster and port that serve each kind of request."""
    found = {
        "none": await web(site, None, side),
        "80": await web(site, 80, side),
        "9090": await call(site, side),
        "8081": await web(site, 8081, side),
        "sql": await answers(site.address, SQL),
    }
    return {
        asked: f"{name.partition('/')[0]}{name.partition(':')[1]}{name.partition(':')[2]}"
        for asked, name in found.items()
    }


def all_from(cluster: str) -> dict[str, str]:
    named = {"none": "", "80": "", "9090": ":rpc", "8081": ":admin", "sql": ":sql"}
    return {asked: cluster + port for asked, port in named.items()}


def documents(text: str) -> tuple[Document, ...]:
    found, findings = load_documents(text)
    assert not findings
    return tuple(found)


async def test_each_service_port_reaches_its_own_backend_port_locally_and_across_clusters(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    for side in ("egress", "public"):
        assert await who(eu, side) == all_from("eu")
    mesh.route(WEB, *AWAY)
    await mesh.settle()
    for side in ("egress", "public"):
        assert await who(eu, side) == all_from("us")
    # Nobody but a gateway says which port or subset is meant.
    assert (await web(eu, 80, headers={"x-gtm-subset": "8081/"})).startswith("us/shop/web/")
    assert ":admin" not in await web(eu, 80, headers={"x-gtm-subset": "8081/"})
    assert await web(eu, SQL) == "421"
    # By these names an agent counts the service's demand.
    assert eu.envoy is not None
    counted = await eu.envoy.counters("upstream_rq_completed")
    assert counted["cluster.shop/web@9090|egress.upstream_rq_completed"] >= 4


TO_ADMIN = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  gateways: GATEWAYS
  http:
  - {match: [{uri: {prefix: /admin}}], route: [{destination: {host: web, port: {number: 8081}}}]}
  - route: [{destination: {host: web}}]
"""


@pytest.mark.parametrize(("routes", "cluster"), [(HOME, "eu"), (AWAY, "us")])
async def test_external_clients_reach_only_published_ports(
    mesh: Mesh, routes: tuple[Route, ...], cluster: str
) -> None:
    eu = mesh.sites["eu"]
    unnamed, named = (documents(TO_ADMIN.replace("GATEWAYS", each)) for each in ("[]", "[front]"))
    mesh.publish(services=(web_service("9090"),), routes={WEB: routes}, policies=unnamed)
    await mesh.settle()
    assert await who(eu) == all_from(cluster)
    assert (await web(eu, 80, path="/admin")).endswith(":admin")
    assert (await call(eu, "public")).endswith(":rpc")
    assert [await web(eu, port, "public") for port in (8081, SQL)] == ["404", "404"]
    async with aiohttp.ClientSession() as session:
        assert (await gateways.ask(session, eu, side="public", host="a.web.test:8081"))[0] == 404
        _, _, body = await gateways.ask(session, eu, side="public", host="web.example.com:08081")
        assert ":" not in str(body["backend"])
    backend = await web(eu, 80, "public", "/admin", {"x-gtm-subset": "8081/"})
    assert backend in {f"{cluster}/{WEB}/{number}" for number in (0, 1)}

    mesh.publish(policies=named)
    await mesh.settle()
    assert (await web(eu, 80, "public", "/admin")).endswith(":admin")
    assert (await web(eu, 8081, "public")).endswith(":admin")


async def test_all_ports_fail_over_together_when_endpoints_are_unhealthy(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    eu.unhealthy = {backend.name for backend in eu.backends[WEB]}
    eu.refresh()
    await mesh.settle()
    try:
        assert await who(eu) == all_from("us")
    finally:
        eu.unhealthy = set()
        eu.refresh()
    await mesh.settle()
    assert await who(eu) == all_from("eu")


RULES = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec:
  host: web
  subsets: [{name: v2, labels: {version: v2}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http:
  - match: [{port: 8081, uri: {prefix: /to-web}}]
    route: [{destination: {host: web, port: {number: 80}}}]
  - match: [{port: 8081}, {port: 9090}]
    route: [{destination: {host: web, subset: v2}}]
  - route:
    - {destination: {host: web, port: {number: 8081}}, weight: 50}
    - {destination: {host: web, subset: v2}, weight: 50}
  tcp:
  - route: [{destination: {host: web, subset: v2}}]
"""


async def test_rules_match_by_port_and_route_to_other_ports(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    mesh.publish(policies=documents(RULES))
    for routes, cluster in ((HOME, "eu"), (AWAY, "us")):
        mesh.route(WEB, *routes)
        await mesh.settle()
        second = f"{cluster}/{WEB}/1"
        assert {await web(eu, 8081) for _ in range(6)} == {f"{second}:admin"}
        assert {await call(eu) for _ in range(6)} == {f"{second}:rpc"}
        assert {await answers(eu.address, SQL) for _ in range(6)} == {f"{second}:sql"}
        counted = Counter([await web(eu, 80) for _ in range(60)])
        assert 12 <= counted[second] <= 48, counted
        assert set(counted) == {second, f"{cluster}/{WEB}/0:admin", f"{second}:admin"}


GATEWAY_API = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {namespace: shop, name: admin}
spec:
  parentRefs: [{kind: Service, group: "", name: web, port: 8081}]
  rules: [{matches: [{path: {value: /x}}], backendRefs: [{name: web, port: 80}]}]
"""


async def test_a_route_for_one_port_leaves_the_others_alone(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    mesh.publish(policies=documents(GATEWAY_API))
    await mesh.settle()
    assert ":" not in await web(eu, 8081, path="/x")
    assert await web(eu, 8081) == "404"
    assert ":" not in await web(eu, 80)
    assert (await call(eu)).endswith(":rpc")
    assert (await web(eu, 8081, "public")).endswith(":admin")


ACCESS = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {action: DENY, rules: [{to: [{operation: {ports: ["8081"]}}]}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: posts}
spec: {action: DENY, rules: [{to: [{operation: {ports: ["80"], methods: [PUT]}}]}]}
"""


async def test_an_authorization_policy_denies_only_the_port_that_it_names(mesh: Mesh) -> None:
    eu = mesh.sites["eu"]
    mesh.publish(policies=documents(ACCESS))
    mesh.route(WEB, *AWAY)
    await mesh.settle()
    for side in ("egress", "public"):
        assert (await web(eu, 80, side), await web(eu, 8081, side))[1] == "403"
        assert (await web(eu, 80, side)).startswith("us/")
        assert (await call(eu, side)).endswith(":rpc")


async def test_a_caller_condition_applies_only_to_the_named_port(mesh: Mesh) -> None:
    rules = "[{from: [{source: {principals: ['eu.*']}}], to: [{operation: {ports: ['8081']}}]}]"
    mesh.publish(policies=(access(rules, "DENY"),))
    mesh.route(WEB, *AWAY)
    await mesh.settle()
    assert await web(mesh.sites["eu"], 8081, "egress") == "403"
    assert (await web(mesh.sites["eu"], 80, "egress")).startswith("us/")


async def test_authorization_uses_the_destination_port_of_the_route(mesh: Mesh) -> None:
    led = documents("""apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec: {hosts: [web], http: [{route: [{destination: {host: web, port: {number: 8081}}}]}]}
""")
    for action, wanted in (("DENY", "403"), ("ALLOW", "eu/")):
        mesh.publish(policies=(*led, access("[{to: [{operation: {ports: ['8081']}}]}]", action)))
        await mesh.settle()
        for side in ("egress", "public"):
            assert (await web(mesh.sites["eu"], 80, side)).startswith(wanted), side


async def test_adding_or_removing_a_port_fails_no_request_on_another_port(mesh: Mesh) -> None:
    eu, done, found = mesh.sites["eu"], asyncio.Event(), Counter[str]()
    mesh.route(WEB, *AWAY)
    await mesh.settle()
    whole, answered = mesh.fleet.services, asyncio.Event()

    async def load() -> None:
        while not done.is_set():
            found[(await web(eu, 80)).partition("/")[0]] += 1
            answered.set()

    async with asyncio.TaskGroup() as group:
        for _ in range(2):
            group.create_task(load())
        for services in ((service_document(WEB, ["web.example.com"], request=None),), whole) * 3:
            mesh.publish(services=services)
            await mesh.settle()
            answered.clear()
            await asyncio.wait_for(answered.wait(), 90)
        done.set()
    assert set(found) == {"us"}, found
    assert await who(eu) == all_from("us")


async def test_a_service_whose_first_port_is_tcp_serves_and_limits_its_http_ports(mesh: Mesh) -> None:
    eu, whole = mesh.sites["eu"], mesh.fleet.services
    limits = {"rules": [{"name": "all", "requests": 6, "per": "1h"}]}
    turned = service_document(WEB, request=None, spec={"ports": PORTS[::-1], "rateLimits": limits})
    mesh.publish(services=(turned,), routes={WEB: AWAY})
    await mesh.settle()
    try:
        assert await web(eu, None) == "421"
        assert (await answers(eu.address, SQL)).endswith(":sql")
        # One limit for all ports; the request that nobody takes has counted, too.
        found = Counter([(await web(eu, port)).partition("/")[0] for port in (80, 8081) * 5])
        assert found == {"us": 5, "429": 5}
    finally:
        mesh.publish(services=whole)
        await mesh.settle()
