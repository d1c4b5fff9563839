# SPDX-License-Identifier: Apache-2.0
"""The addresses that a namespace's token can register, over connections from real source addresses."""

import asyncio
from functools import partial
from types import SimpleNamespace

import aiohttp
import pytest
import yaml
from aiohttp.test_utils import TestServer
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.auth.middleware import Authenticator
from gtm.api.auth.tokens import AccessFileWatcher, new_token
from gtm.manager.break_glass import BreakGlassBackend
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.network import SKIP_REASON, own_network
from tests.support.records import cluster, service

pytestmark = [pytest.mark.integration, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]
SERVER, DATABASE, PROXY, GATEWAY = "10.0.0.7", "10.0.0.50", "10.0.0.99", "10.0.0.200"
GRANTS = {"shop": {"namespaces": ["shop"]}, "bank": {"namespaces": ["bank"]}, "fleet": {}}


@pytest.fixture
def _network(monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with own_network():
        yield


@pytest.fixture
async def api(_network, tmp_path):
    tokens = {name: new_token() for name in GRANTS}
    grants = {name: {"role": "operator", "sha256": tokens[name][1], **GRANTS[name]} for name in GRANTS}
    (tmp_path / "access").write_text(yaml.safe_dump({"tokens": grants}))
    gateway = Gateway(name="gw", addresses=(GATEWAY,), ports=GatewayPorts())
    puts = [Put(keys.document(each.key), codec.encode(each)) for each in map(cluster, ("eu", "us"))]
    puts.append(Put(keys.document(service("web").key), codec.encode(service("web"))))
    puts.append(
        Put(keys.profile("eu"), codec.encode(ClusterProfile(gateways=(gateway,), accepts_servers=True)))
    )
    store = MemoryStore()
    await store.commit([], puts)
    backend = BreakGlassBackend(store)
    planning = asyncio.create_task(backend.run())
    authenticator = Authenticator("", access_file=AccessFileWatcher(tmp_path / "access"))

    async def post(token, path, body, source=SERVER, headers=()):
        """Return "" on success, and otherwise the error, which must be a lack of permission."""
        headers = {"Authorization": f"Bearer {tokens[token][0]}", **dict(headers)}
        connector = aiohttp.TCPConnector(local_addr=(source, 0))
        async with (
            aiohttp.ClientSession(connector=connector, headers=headers) as session,
            session.post(server.make_url(f"/api/v1/{path}"), json=body) as response,
        ):
            text = await response.text()
            assert response.status in (200, 403), text
            return "" if response.ok else text

    async def send(verb, token, address, name="shop/web", source=SERVER, headers=(), **fields):
        body = {"address": address, "port": 9000, "cluster": "eu", "wait_s": 0} | fields
        return await post(token, f"servers/{name}/{verb}", body, source, headers)

    try:
        await backend.wait_for_first_plan(90)
        application = api_application(backend, CollectorRegistry(), authenticator=authenticator)
        async with TestServer(application) as server:
            yield SimpleNamespace(post=post, send=send, add=partial(send, "add"))
    finally:
        await cancel_and_wait(planning)


async def test_a_server_registers_itself_but_no_other_host(api):
    error = await api.add("shop", DATABASE)
    assert f"came from {SERVER}" in error
    assert f"gtm server add shop/web {DATABASE}:9000 --cluster eu" in error
    assert await api.add("shop", f"::ffff:{DATABASE}")
    assert not await api.add("shop", f"::ffff:{SERVER}")
    for verb in ("drain", "remove"):
        assert not await api.send(verb, "shop", SERVER, source=PROXY)
    assert await api.add("shop", SERVER, source=PROXY)


async def test_a_listed_machine_belongs_only_to_its_namespace_in_its_cluster(api):
    second_interface = "10.1.0.7"
    assert not await api.add("fleet", second_interface)
    assert not await api.add("shop", second_interface)
    assert not await api.add("shop", second_interface, "shop/api", port=9001)
    assert await api.add("shop", second_interface, cluster="us")
    assert await api.add("bank", second_interface, "bank/db", port=9002)


@pytest.mark.parametrize("header", ["Forwarded", "X-Forwarded-For", "X-Real-IP", "Via"])
async def test_a_proxy_makes_neither_its_own_nor_a_forwarded_address_registrable(api, header):
    for address in (PROXY, SERVER):
        assert "proxy" in await api.add("shop", address, source=PROXY, headers={header: SERVER})


async def test_a_tunnel_or_a_kubernetes_service_hides_the_callers_address(api, monkeypatch):
    assert "proxy" in await api.add("shop", SERVER, source="127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
    assert "Kubernetes" in await api.add("shop", PROXY, source=PROXY)


async def test_a_shared_machine_keeps_the_ports_of_the_fleet_and_of_other_namespaces(api):
    assert not await api.add("fleet", GATEWAY)
    assert not await api.add("shop", GATEWAY)
    assert "the fleet's own machines" in await api.add("shop", GATEWAY, source=GATEWAY, port=2379)
    assert not await api.add("bank", SERVER, "bank/db", port=5432)
    assert "is a server of bank/db" in await api.add("shop", SERVER, port=5432)
    assert not await api.add("shop", SERVER)


async def test_a_manifest_is_no_way_around_the_rule(api):
    manifest = {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "Servers",
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"endpoints": [{"cluster": "eu", "address": DATABASE, "port": 9000}]},
    }
    assert await api.post("shop", "documents", {"text": yaml.safe_dump(manifest)})
    assert not await api.post("fleet", "documents", {"text": yaml.safe_dump(manifest)})
