# SPDX-License-Identifier: Apache-2.0
"""Outside Kubernetes, a real gateway's private ports admit only the private ranges, on every filter chain."""

import ssl
import subprocess
from dataclasses import replace
from functools import partial
from ipaddress import ip_network
from types import SimpleNamespace

import aiohttp
import pytest
import pytest_asyncio
from envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy_pb2 import TcpProxy

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.xds.resources import names
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support import tcp_identity
from tests.support.envoy import REPORTS_LOAD, eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.network import SKIP_REASON, own_network
from tests.support.skips import not_applicable
from tests.support.tcp_backend import answers, dial

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

PRIVATE = ("127.0.0.9", "10.1.2.3", "172.31.0.1", "192.168.0.1", "100.127.0.1", "::1", "fd00::9")
OUTSIDE = ("203.0.113.9", "172.32.0.1", "100.128.0.1", "2001:db8::9")
LISTED = ("198.51.100.7", "2001:db8:1::7")
LISTED_RANGES = (ip_network("198.51.100.0/24"), ip_network("2001:db8:1::/48"))
PORTS = {"db": 6432, "game": 7777, "console": 7778}
PRIVATE_PATHS = ("http", "tcp", "further_tcp", "tls", "mutual_tls")


def add_local_addresses():
    for address in {*PRIVATE, *OUTSIDE, *LISTED} - {"127.0.0.9", "::1"}:
        subprocess.run(
            ["ip", "address", "add", address, "dev", "lo", *["nodad"] * (":" in address)], check=True
        )


def gateway_for(source):
    return "::1" if ":" in source else "127.0.0.1"


async def http_status(port, host, source):
    connector = aiohttp.TCPConnector(local_addr=(source, 0))
    url = f"http://{'[::1]' if ':' in source else '127.0.0.1'}:{port}/"
    try:
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.get(url, headers={"host": host}) as response,
        ):
            return response.status
    except aiohttp.ClientError:
        return 0


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def lab(tmp_path_factory, pki):
    directory = tmp_path_factory.mktemp("ranges")
    ca = Authority.create(directory / "ca", tcp_identity.MESH)
    server_tls, client_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server_tls.load_cert_chain(pki.gateway("eu").svid_path, pki.gateway("eu").key_path)
    client_tls.check_hostname, client_tls.verify_mode = False, ssl.CERT_NONE
    workload_tls = tcp_identity.workload_context(ca, "orders")

    def tcp_service(name, hosts, *further):
        ports = [
            {"name": each, "port": PORTS[each], "protocol": "TCP", "gatewayPort": PORTS[each]}
            for each in (name, *further)
        ]
        return service_document(f"shop/{name}", hosts, request=None, spec={"ports": ports})

    services = (
        service_document("shop/web", ["web.example.com"]),
        service_document("shop/vault", protocol="TLS", port=8200, request=None),
        service_document("shop/ledger", protocol="TCP", port=5433, request=None),
        tcp_service("db", []),
        tcp_service("game", ["game.example.com"], "console"),
    )
    routes = {str(service.service): (route("eu", {"eu": 100}),) for service in services}
    rules = [{"from": [{"source": tcp_identity.accounts("orders")}]}]
    policy = {"selector": {"matchLabels": {"app": "ledger"}}, "rules": rules}
    manifests = [
        tcp_identity.enforced_identity(ca),
        tcp_identity.manifest("security.istio.io/v1", "AuthorizationPolicy", policy, "ledger"),
    ]
    with own_network():
        add_local_addresses()
        async with running_mesh(
            directory, pki, ["eu"], services, routes, 1, None, server_tls, ("--drain-time-s", "0"), "::"
        ) as mesh:
            game = mesh.sites["eu"].backends["shop/game"][0]
            mesh.sites["eu"].further[game.name] = {PORTS["console"]: game.port}
            site = await apply(mesh, "\n---\n".join(manifests))
            egress, ledger = site.ports["egress"], names.tcp_host(ServiceKey("shop", "ledger"), 5433)

            async def reached(source):
                """Return the paths on which a caller reaches an endpoint."""
                address = gateway_for(source)
                results = {
                    "http": await http_status(egress, "web.shop.global", source) == 200,
                    "tcp": await answers(address, PORTS["db"], source=source),
                    "further_tcp": await answers(address, PORTS["console"], source=source),
                    "tls": await answers(address, egress, client_tls, "vault.shop.global", source),
                    "mutual_tls": await answers(address, egress, workload_tls, ledger, source),
                    "public_http": await http_status(site.ports["public"], "web.example.com", source) == 200,
                    "public_tcp": await answers(address, PORTS["game"], source=source),
                }
                return {path for path, result in results.items() if result}

            async def admit(private_ranges):
                site.bound = replace(site.bound, private_ranges=private_ranges)
                mesh.publish()
                await mesh.settle()

            async def expect(source, *, is_admitted):
                async def holds():
                    return await reached(source) == {
                        "public_http",
                        "public_tcp",
                        *PRIVATE_PATHS * is_admitted,
                    }

                await eventually(holds, f"{source} is {'admitted' if is_admitted else 'denied'}")

            yield SimpleNamespace(mesh=mesh, site=site, admit=admit, expect=expect, reached=reached)
            assert mesh.refusals == []


async def test_only_private_and_listed_callers_reach_the_private_ports(lab):
    await lab.admit(None)
    for source in OUTSIDE:
        await lab.expect(source, is_admitted=True)
    await lab.admit(LISTED_RANGES)
    await lab.expect(OUTSIDE[0], is_admitted=False)
    servers = [lab.site.backends[f"shop/{name}"][0] for name in ("db", "vault", "ledger")]
    before = [server.connections for server in servers]
    for source in OUTSIDE:
        assert await lab.reached(source) == {"public_http", "public_tcp"}, source
    assert [server.connections for server in servers] == before
    for source in (*PRIVATE, *LISTED):
        assert await lab.reached(source) >= set(PRIVATE_PATHS), source


async def test_neither_the_restriction_nor_a_new_list_closes_an_admitted_session(lab):
    await lab.admit(None)
    await lab.expect(LISTED[0], is_admitted=True)
    lines = [await dial("127.0.0.1", PORTS["db"], source=source) for source in (PRIVATE[1], LISTED[0])]
    try:
        for ranges in (LISTED_RANGES, (*LISTED_RANGES, ip_network(OUTSIDE[0])), LISTED_RANGES[:1]):
            await lab.admit(ranges)
            await lab.expect(OUTSIDE[0], is_admitted=len(ranges) == 3)
            for line in lines:
                assert not await line.ended(within_s=0.3)
                assert await line.echo("still open")
    finally:
        for line in lines:
            await line.close()


@pytest.mark.skipif(not REPORTS_LOAD, reason=not_applicable("Envoy 1.36 reports no signals"))
async def test_the_gateway_reports_the_ports_that_deny_callers(lab):
    await lab.admit(())
    lab.site.loads.clear()
    await lab.expect(OUTSIDE[0], is_admitted=False)
    expected = {lab.site.ports["egress"], PORTS["db"], PORTS["console"]}
    await eventually(
        lambda: set().union(*(load.denied_ports for load in lab.site.loads)) == expected, "ports"
    )


async def test_a_filter_chain_from_an_envoy_filter_admits_no_outside_caller(lab):
    proxy = {"@type": f"type.googleapis.com/{TcpProxy.DESCRIPTOR.full_name}", "stat_prefix": "db"}
    proxy["cluster"] = names.egress_cluster(ServiceKey("shop", "db"))
    filters = [{"name": "envoy.filters.network.tcp_proxy", "typed_config": proxy}]
    match = {"server_names": ["added.test"], "transport_protocol": "tls", "application_protocols": ["added"]}
    value = {
        "filter_chains": [{"filter_chain_match": match, "filters": filters}],
        "default_filter_chain": {"filters": filters},
    }
    patch = {
        "applyTo": "LISTENER",
        "match": {"context": "SIDECAR_OUTBOUND"},
        "patch": {"operation": "MERGE", "value": value},
    }
    kind = ("networking.istio.io/v1alpha3", "EnvoyFilter")
    envoy_filter = policy_document(
        tcp_identity.manifest(*kind, {"configPatches": [patch]}, namespace="istio-system")
    )
    lab.mesh.fleet = replace(lab.mesh.fleet, policies=(*lab.mesh.fleet.policies, envoy_filter))
    await lab.admit(())
    server = lab.site.backends["shop/db"][0]

    async def connects(source, protocol):
        """The server does not speak TLS, so only its count shows the connection."""
        tls, before = ssl.create_default_context(), server.connections
        tls.set_alpn_protocols([protocol])
        await answers("127.0.0.1", lab.site.ports["egress"], tls, "added.test", source)
        return server.connections > before

    for protocol in ("added", "for-the-default-chain"):
        await eventually(partial(connects, PRIVATE[1], protocol), "a private caller connects")
        assert not await connects(OUTSIDE[0], protocol)
