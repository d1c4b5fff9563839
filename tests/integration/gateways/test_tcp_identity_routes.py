# SPDX-License-Identifier: Apache-2.0
"""A caller's identity survives TCP routes and TLS origination, and no route avoids a port's policy."""

import ssl
from types import SimpleNamespace

import pytest
import pytest_asyncio

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.xds.resources import names
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support import tcp_identity
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.ports import free_port
from tests.support.tcp_backend import TcpBackend, answers
from tests.support.tcp_identity import accounts, client_context, manifest, mtls, workload_context

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

PROTOCOLS = {
    "db": "TCP",
    "alias": "TCP",
    "encrypted": "TCP",
    "broker": "TLS",
    "named": "TCP",
    "unnamed": "TCP",
}
FRIEND, STRANGER = "127.0.0.8", "127.0.0.9"
OTHER_NETWORK = {"ipBlocks": ["10.9.0.0/16"]}


def allow(service, *sources):
    spec = {
        "selector": {"matchLabels": {"app": service}},
        "rules": [{"from": [{"source": source} for source in sources]}],
    }
    return manifest("security.istio.io/v1", "AuthorizationPolicy", spec, service)


def networking(kind, **spec):
    return manifest("networking.istio.io/v1", kind, spec)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def lab(tmp_path_factory, pki):
    directory, ports = tmp_path_factory.mktemp("routes"), {name: free_port() for name in PROTOCOLS}
    ca, server_names = Authority.create(directory / "ca", tcp_identity.MESH), set()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki.gateway("eu").current().svid_path, pki.gateway("eu").current().key_path)
    tls.sni_callback = lambda _socket, name, _context: server_names.add(name)
    services = tuple(
        service_document(
            f"shop/{name}",
            ["broker.example.com"] * (name == "broker"),
            protocol=protocol,
            port=ports[name],
            request=None,
        )
        for name, protocol in PROTOCOLS.items()
    )
    routes = {f"shop/{name}": (route("eu", {"eu": 100}), route("us", {"eu": 100})) for name in PROTOCOLS}
    async with running_mesh(directory, pki, ["eu", "us"], services, routes, backends=0) as mesh:
        servers = {
            name: await TcpBackend(name).start(tls=tls if name == "encrypted" else None) for name in PROTOCOLS
        }
        for name, server in servers.items():
            mesh.sites["eu"].backends[f"shop/{name}"].append(server)
        split = [{"destination": {"host": name}, "weight": 50} for name in ("db", "alias")]
        origination = {"mode": "SIMPLE", "sni": "db.example.com", "insecureSkipVerify": True}
        manifests = [
            tcp_identity.enforced_identity(ca),
            mtls("STRICT"),
            *(allow(name, accounts("orders")) for name in ("db", "encrypted", "broker")),
            allow(
                "named",
                accounts("catalog") | OTHER_NETWORK,
                accounts("orders") | {"ipBlocks": [FRIEND]},
            ),
            allow("unnamed", {"ipBlocks": [FRIEND]}),
            networking("VirtualService", hosts=["alias"], tcp=[{"route": split}]),
            networking("DestinationRule", host="encrypted", trafficPolicy={"tls": origination}),
        ]
        await apply(mesh, "\n---\n".join(manifests))
        contexts = {account: workload_context(ca, account) for account in ("orders", "catalog")}

        async def call(cluster, account, service, source=FRIEND):
            site, sni = mesh.sites[cluster], names.tcp_host(ServiceKey("shop", service), ports[service])
            return await answers(site.address, site.ports["egress"], contexts[account], sni, source=source)

        yield SimpleNamespace(call=call, servers=servers, server_names=server_names, sites=mesh.sites)
        assert mesh.refusals == []


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_each_destination_of_a_split_applies_its_own_policy(lab, cluster):
    await eventually(lambda: lab.call(cluster, "orders", "db"), "orders connects")
    assert {await lab.call(cluster, "orders", "alias") for _ in range(40)} == {"db", "alias"}
    before = lab.servers["db"].connections
    assert {await lab.call(cluster, "catalog", "alias") for _ in range(40)} == {"", "alias"}
    assert lab.servers["db"].connections == before


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_a_destination_rule_keeps_its_sni(lab, cluster):
    await eventually(lambda: lab.call(cluster, "orders", "encrypted"), "orders connects")
    assert lab.server_names == {"db.example.com"}


@pytest.mark.parametrize("cluster", ["eu", "us"])
async def test_a_tls_port_gets_no_connection_from_other_callers_or_public_clients(lab, cluster):
    await eventually(lambda: lab.call(cluster, "orders", "broker"), "orders connects")
    before, site = lab.servers["broker"].connections, lab.sites[cluster]
    assert await lab.call(cluster, "catalog", "broker") == ""
    for listener in ("egress", "public"):
        assert await answers(site.address, site.ports[listener], client_context(), "broker.example.com") == ""
    assert await lab.call(cluster, "orders", "broker") == "broker"
    assert lab.servers["broker"].connections == before + 1


@pytest.mark.parametrize("cluster", ["eu", "us"])
@pytest.mark.parametrize("service", ["named", "unnamed"])
async def test_a_denied_address_causes_no_connection_and_no_ejection(lab, service, cluster):
    await eventually(lambda: lab.call(cluster, "orders", service), "orders connects")
    before = lab.servers[service].connections
    assert {await lab.call(cluster, "orders", service, STRANGER) for _ in range(10)} == {""}
    assert await lab.call(cluster, "catalog", "named") == ""
    assert await lab.call(cluster, "orders", service) == service
    assert lab.servers[service].connections == before + 1
    assert not any((await lab.sites["us"].envoy.counters("ejections_enforced_total")).values())
