# SPDX-License-Identifier: Apache-2.0
"""TLS passthrough by SNI, in which gateways never have the keys of the client or the server."""

import asyncio
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest

from gtm.identity.ca.operations import init_trust_domain
from tests.integration.gateways import mesh as gateways
from tests.integration.gateways.mesh import Mesh, Site, running_mesh, within
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import LabPki, Leaf, forge
from tests.support.tcp_backend import TcpBackend, answers
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

VAULT, SHUT = "shop/vault", "shop/shut"
HOSTS = ("vault.example.com", "vault.shop.global", "web.shop.global", "*.svc.cluster.local")
SUBSETS = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: vault}
spec:
  host: vault
  subsets: [{name: canary, labels: {track: canary}}]
"""


@dataclass
class Ends:
    """The TLS contexts of the client and the server."""

    server: ssl.SSLContext
    client: ssl.SSLContext


@pytest.fixture(scope="session")
def ends(tmp_path_factory: pytest.TempPathFactory) -> Ends:
    folder = tmp_path_factory.mktemp("ends")
    authority = init_trust_domain(folder / "authority", "workloads.test")
    chain, key = forge(folder / "authority", Leaf(dns_names=HOSTS))
    (folder / "pair.pem").write_bytes(chain + key)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(folder / "pair.pem")
    client = ssl.create_default_context(cadata=authority.bundle().pem().decode())
    return Ends(server, client)


@pytest.fixture
async def tls_mesh(tmp_path: Path, pki: LabPki, ends: Ends) -> AsyncIterator[Mesh]:
    """eu and us with shop/vault, which allows passthrough, and shop/shut, which does not."""
    vault = service_document(
        VAULT, ["vault.example.com"], protocol="TLS", port=8200, spec={"passthrough": True}
    )
    services = (vault, service_document(SHUT, protocol="TLS", port=443), service_document("shop/web"))
    routes = {
        key: (route("eu", {"eu": 100}, ["us"]), route("us", {"us": 100}, ["eu"]))
        for key in (VAULT, SHUT, "shop/web")
    }
    async with running_mesh(tmp_path, pki, ["eu", "us"], services, routes, tls=ends.server) as found:
        yield found
        assert found.refusals == []


async def test_sni_selects_the_service_on_the_egress_and_public_listeners(tls_mesh: Mesh, ends: Ends) -> None:
    eu, us = tls_mesh.sites["eu"], tls_mesh.sites["us"]

    async def ask(site: Site, name: str, side: str = "egress") -> str:
        return (await answers(site.address, site.ports[side], ends.client, name)).partition("/")[0]

    for side in ("egress", "public"):
        assert await ask(eu, "vault.example.com", side) == "eu"
    assert await ask(eu, "vault.shop.global") == "eu"
    assert await ask(eu, "vault.shop.global", "public") == ""
    assert await ask(eu, "nobody.example.com") == ""
    # Requests and TLS share the port.
    async with aiohttp.ClientSession() as session:
        assert (await gateways.ask(session, eu))[0] == 200
        status, _, _ = await gateways.ask(session, eu, host="vault.shop.global")
        assert status == 421
    tls_mesh.route(VAULT, route("eu", {"us": 100}), route("us", {"us": 100}))
    await tls_mesh.settle()
    assert await ask(eu, "vault.example.com", "public") == "us"
    for backend in us.backends[VAULT]:
        assert isinstance(backend, TcpBackend)
        await backend.close()
    tls_mesh.route(VAULT, route("eu", {"eu": 100}), route("us", {"us": 100}, ["eu"]))
    await tls_mesh.settle()
    assert Counter([await ask(us, "vault.shop.global") for _ in range(20)]) == {"eu": 20}


async def test_istios_sni_names_reach_only_local_endpoints_of_services_that_allow_passthrough(
    tls_mesh: Mesh, ends: Ends
) -> None:
    eu = tls_mesh.sites["eu"]
    eu.labels["eu/shop/vault/1"] = {"track": "canary"}
    tls_mesh.publish(policies=(policy_document(SUBSETS),))
    await tls_mesh.settle()
    client = ends.client
    client.check_hostname = False

    async def arrive(name: str) -> str:
        return await answers(eu.address, eu.ports["ingress"], client, name)

    whole = [await arrive("outbound_.8200_._.vault.shop.svc.cluster.local") for _ in range(10)]
    assert set(whole) == {"eu/shop/vault/0", "eu/shop/vault/1"}
    assert {await arrive("outbound_.8200_.canary_.vault.shop.global") for _ in range(6)} == {
        "eu/shop/vault/1"
    }
    for name in (
        "outbound_.8201_._.vault.shop.global",
        "outbound_.8200_.blue_.vault.shop.global",
        "outbound_.443_._.shut.shop.global",
        "outbound_.80_._.web.shop.global",
        "vault.shop.global",
        "8200._.vault.shop.tcp.gtm.internal",
    ):
        assert await arrive(name) == "", name
    # What the cluster no longer exports is for its own callers only.
    tls_mesh.publish(exports={**tls_mesh.fleet.exports, VAULT: ("us",)})
    await tls_mesh.settle()

    async def is_closed() -> bool:
        return await arrive("outbound_.8200_._.vault.shop.global") == ""

    await until_answered(is_closed)


ROUTES = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: vault}
spec:
  hosts: [vault, vault.example.com]
  tls:
  - match: [{sniHosts: [vault.example.com], gateways: [public]}]
    route: [{destination: {host: shut}}]
  - match: [{sniHosts: ["*.shop.global"]}]
    route: [{destination: {host: vault, subset: canary}}]
"""

TLS_ROUTE = """
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {namespace: shop, name: vault}
spec:
  parentRefs: [{name: front}]
  hostnames: [vault.example.com]
  rules: [{backendRefs: [{name: shut, port: 443}]}]
"""


async def test_tls_routes_match_by_sni_and_listener(tls_mesh: Mesh, ends: Ends) -> None:
    eu = tls_mesh.sites["eu"]
    eu.labels[f"eu/{VAULT}/1"] = {"track": "canary"}
    tls_mesh.publish(policies=(policy_document(SUBSETS), policy_document(ROUTES)))
    await tls_mesh.settle()

    async def ask(name: str, side: str) -> set[str]:
        return {await answers(eu.address, eu.ports[side], ends.client, name) for _ in range(6)}

    assert await ask("vault.example.com", "public") == {f"eu/{SHUT}/0", f"eu/{SHUT}/1"}
    assert await ask("vault.example.com", "egress") == {f"eu/{VAULT}/0", f"eu/{VAULT}/1"}
    assert await ask("vault.shop.global", "egress") == {f"eu/{VAULT}/1"}
    tls_mesh.publish(policies=(policy_document(TLS_ROUTE),))
    await tls_mesh.settle()
    assert await ask("vault.example.com", "public") == {f"eu/{SHUT}/0", f"eu/{SHUT}/1"}
    assert await ask("vault.example.com", "egress") == {f"eu/{VAULT}/0", f"eu/{VAULT}/1"}


SHARED = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: vault}
spec:
  hosts: [vault, vault.example.com]
  tls:
  - match: [{sniHosts: [vault.example.com]}]
    route: [{destination: {host: vault}, weight: 80}, {destination: {host: shut}, weight: 20}]
  - match: [{sniHosts: ["*.shop.global"]}]
    route: [{destination: {host: vault}}]
"""
SHARED_TLS_ROUTE = TLS_ROUTE.replace(
    "[{name: shut, port: 443}]", "[{name: vault, port: 8200, weight: 1}, {name: shut, port: 443, weight: 4}]"
)


async def test_tls_routes_split_connections_by_weight(tls_mesh: Mesh, ends: Ends) -> None:
    eu = tls_mesh.sites["eu"]

    async def count(side: str, name: str, times: int) -> Counter[str]:
        """Open connections, and count them by the service that responds."""
        found: Counter[str] = Counter()
        for _ in range(0, times, 20):
            asked = (answers(eu.address, eu.ports[side], ends.client, name) for _ in range(20))
            found.update(who.rpartition("/")[0] for who in await asyncio.gather(*asked))
        return found

    for text, side, share in ((SHARED, "egress", 0.2), (SHARED_TLS_ROUTE, "public", 0.8)):
        tls_mesh.publish(policies=(policy_document(text),))
        await tls_mesh.settle()
        found = await count(side, "vault.example.com", 160)
        assert found.keys() == {f"eu/{VAULT}", f"eu/{SHUT}"}
        assert within(found[f"eu/{SHUT}"], 160, share), (side, found)
        assert await count("egress", "vault.shop.global", 20) == {f"eu/{VAULT}": 20}


async def test_a_services_second_port_can_use_tls_passthrough(tls_mesh: Mesh, ends: Ends) -> None:
    eu, fleet = tls_mesh.sites["eu"], tls_mesh.fleet
    ports = [{"name": "http", "port": 80}, {"name": "sealed", "port": 8443, "protocol": "TLS"}]
    sealed = []
    for site in tls_mesh.sites.values():
        for backend in site.backends["shop/web"]:
            inner = await TcpBackend(f"{backend.name}:sealed").start(site.address, tls=ends.server)
            site.further[backend.name] = {80: backend.port, 8443: inner.port}
            sealed.append(inner)
    web = service_document("shop/web", request=None, spec={"ports": ports})
    others = tuple(doc for doc in fleet.services if str(doc.service) != "shop/web")
    tls_mesh.publish(services=(*others, web))
    await tls_mesh.settle()

    async def who() -> tuple[str, str]:
        async with aiohttp.ClientSession() as session:
            _, _, body = await gateways.ask(session, eu)
        name = await answers(eu.address, eu.ports["egress"], ends.client, "web.shop.global")
        return str(body["backend"])[:2], f"{name[:2]}{name[-7:]}"

    assert await who() == ("eu", "eu:sealed")
    tls_mesh.route("shop/web", route("eu", {"us": 100}), route("us", {"us": 100}))
    await tls_mesh.settle()
    assert await who() == ("us", "us:sealed")
    for one in sealed:
        await one.close()
