# SPDX-License-Identifier: Apache-2.0
"""A denied TCP caller causes no connection to the server, whichever listener and route it uses."""

import asyncio
import contextlib
import ssl
from functools import partial
from itertools import product

import pytest
import pytest_asyncio

from gtm.identity.ca.authority import Authority
from gtm.model.ids import ServiceKey
from gtm.xds.resources.listener._caller_chains import checked_alpn
from gtm.xds.resources.names import CONNECTS_BEFORE_HANDSHAKE, tcp_host
from tests.integration.gateways.mesh import apply, running_mesh
from tests.support.envoy import eventually
from tests.support.gateway_world import route, service_document
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.tcp_backend import TcpBackend, answers
from tests.support.tcp_identity import (
    MESH,
    client_context,
    enforced_identity,
    manifest,
    service_policy,
    tcp_route,
    workload_context,
)

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

FRIEND, STRANGER, NEIGHBOUR = "127.0.0.8", "127.0.0.9", "127.0.0.10"
TLS_SERVICES, PRIVATE_SERVICES = ("broker", "old-broker"), ("private", "old-private")
SERVICES = ("db", "old", "cache", *TLS_SERVICES, *PRIVATE_SERVICES)
ONLY_FRIEND = [
    pytest.param("ALLOW", {"ipBlocks": [FRIEND]}, id="allow"),
    pytest.param("DENY", {"ipBlocks": [STRANGER]}, id="deny"),
    pytest.param("DENY", {"notRemoteIpBlocks": [FRIEND]}, id="deny-others"),
]
PROXY_PROTOCOL = manifest(
    "networking.istio.io/v1alpha3",
    "EnvoyFilter",
    {
        "configPatches": [
            {
                "applyTo": "LISTENER_FILTER",
                "match": {"context": "GATEWAY"},
                "patch": {
                    "operation": "INSERT_FIRST",
                    "value": {
                        "name": "envoy.filters.listener.proxy_protocol",
                        "typed_config": {
                            "@type": "type.googleapis.com/"
                            "envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol"
                        },
                    },
                },
            }
        ]
    },
    namespace="istio-system",
)


class Gateways:
    """All servers are in eu. Each sends its name first, and then echoes."""

    def __init__(self, mesh, ports, servers):
        self.mesh, self.ports, self.servers = mesh, ports, servers

    async def apply(self, *manifests):
        async def has_drained():
            pattern = "listener_manager.total_.*(draining|warming)"
            stats = [await site.envoy.counters(pattern) for site in self.mesh.sites.values()]
            return not any(any(values.values()) for values in stats)

        await apply(self.mesh, "\n---\n".join(manifests))
        await eventually(has_drained, "no listener is warming or draining")
        assert self.mesh.refusals == []

    async def apply_in_eu(self, *manifests):
        """us keeps a configuration without policies, in which it neither checks callers nor vouches."""
        self.mesh.publish(policies=())
        await self.mesh.settle()
        us = self.mesh.sites.pop("us")
        try:
            await self.apply(*manifests)
        finally:
            self.mesh.sites["us"] = us

    async def call(self, service, source=FRIEND, *, site="eu", listener="public", proxied="", alpn=""):
        """Return the name of the server that answers a query, or ''."""
        gateway, is_tls = self.mesh.sites[site], service in TLS_SERVICES
        port = gateway.ports[listener] if is_tls else self.ports[service]
        address = "::1" if ":" in source else gateway.address
        reader, writer = await asyncio.open_connection(address, port, local_addr=(source, 0))
        with contextlib.suppress(OSError), contextlib.closing(writer):
            if proxied:
                writer.write(f"PROXY TCP4 {proxied} {address} 1 {port}\r\n".encode())
            if is_tls:
                host = f"{service}.example.com" if listener == "public" else f"{service}.shop.global"
                context = client_context()
                context.set_alpn_protocols([alpn] if alpn else [])
                await writer.start_tls(context, server_hostname=host)
            name = await reader.readline()
            writer.write(b"select\n")
            return name.decode().strip() if await reader.readline() else ""
        return ""

    async def attempts(self):
        """Envoy counts a connection to a server when it starts one, so the count never lags."""
        envoy = self.mesh.sites["eu"].envoy
        return sum((await envoy.counters(r"^cluster\..*shop.*\.upstream_cx_total$")).values())

    async def assert_dropped(self, *arguments, **options):
        before = await self.attempts()
        assert {await self.call(*arguments, **options) for _ in range(5)} == {""}
        assert await self.attempts() == before


@contextlib.asynccontextmanager
async def running_gateways(directory, pki, sites, bind_address=""):
    ports, identity = {name: free_port() for name in SERVICES}, pki.gateway("eu").current()
    services = tuple(
        service_document(
            f"shop/{name}",
            [] if name in PRIVATE_SERVICES else [f"{name}.example.com"],
            protocol="TLS" if name in TLS_SERVICES else "TCP",
            port=port,
            request=None,
        )
        for name, port in ports.items()
    )
    routes = {f"shop/{name}": tuple(route(site, {"eu": 100}) for site in sites) for name in SERVICES}
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(identity.svid_path, identity.key_path)
    options = {"backends": 0, "arguments": ("--drain-time-s", "0"), "bind_address": bind_address}
    async with running_mesh(directory, pki, sites, services, routes, **options) as mesh:
        servers = {
            name: await TcpBackend(name).start(tls=tls if name in TLS_SERVICES else None) for name in SERVICES
        }
        for name, server in servers.items():
            mesh.sites["eu"].backends[f"shop/{name}"].append(server)
        yield Gateways(mesh, ports, servers)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def gateways(tmp_path_factory, pki):
    async with running_gateways(tmp_path_factory.mktemp("admission"), pki, ["eu", "us"]) as running:
        yield running


@pytest.mark.parametrize(("action", "source"), ONLY_FRIEND)
@pytest.mark.parametrize("owner", ["dialled port", "destination"])
async def test_a_tcp_route_enforces_the_policies_of_the_dialled_and_destination_ports(
    gateways, owner, action, source
):
    owners = ("db", "broker") if owner == "destination" else ("old", "old-broker")
    await gateways.apply(
        tcp_route("old", "db"),
        tcp_route("old-broker", "broker", sni_hosts=["old-broker.example.com"]),
        *(service_policy(name, source, action=action) for name in owners),
    )
    for dialled, server in (("old", "db"), ("old-broker", "broker")):
        assert await gateways.call(dialled) == server
        await gateways.assert_dropped(dialled, STRANGER)


@pytest.mark.parametrize(("action", "source"), ONLY_FRIEND[:2])
async def test_an_ingress_gateway_policy_applies_to_public_tcp_and_tls_ports(gateways, action, source):
    selector = {"matchLabels": {"istio": "ingressgateway"}}
    spec = {"selector": selector, "action": action, "rules": [{"from": [{"source": source}]}]}
    await gateways.apply(
        manifest("security.istio.io/v1", "AuthorizationPolicy", spec, "edge", "istio-system"),
        tcp_route("old", "db"),
    )
    for dialled, server in (("db", "db"), ("old", "db"), ("broker", "broker")):
        assert await gateways.call(dialled) == server
        await gateways.assert_dropped(dialled, STRANGER)
    assert await gateways.call("private", STRANGER) == "private"
    assert await gateways.call("broker", STRANGER, listener="egress") == "broker"


async def test_a_destination_in_another_cluster_denies_the_client_behind_an_allowed_gateway(gateways):
    await gateways.apply(
        tcp_route("old", "db"), service_policy("db", {"ipBlocks": [STRANGER]}, action="DENY")
    )
    assert await gateways.call("old", site="us") == "db"
    await gateways.assert_dropped("old", STRANGER, site="us")


@pytest.mark.parametrize("field", ["ipBlocks", "remoteIpBlocks", "notRemoteIpBlocks"])
async def test_an_allow_list_admits_the_same_clients_in_every_cluster(gateways, field):
    """us has no servers, as after a drain. Naming the gateways admits no further client."""
    principals = [f"{cluster_trust_domain(site)}/gtm/gateway/{site}" for site in ("eu", "us")]
    services, source = ("db", "broker"), {field: [FRIEND]}
    action = "DENY" if field.startswith("not") else "ALLOW"
    with_gateways = [source, {"principals": principals}]
    if action == "DENY":
        with_gateways = [source | {"notPrincipals": principals}]
    for first, *others in ([source], with_gateways):
        await gateways.apply(*(service_policy(name, first, action, *others) for name in services))
        for name, site in product(services, ("eu", "us")):
            assert await gateways.call(name, site=site) == name
            await gateways.assert_dropped(name, STRANGER, site=site)


@pytest.mark.parametrize(("action", "source"), ONLY_FRIEND)
async def test_a_private_port_checks_local_callers_addresses_in_every_cluster(gateways, action, source):
    routed = tcp_route("old-private", "private")
    await gateways.apply(routed, *(service_policy(name, source, action) for name in ("private", "broker")))
    for (dialled, server), site in product(
        [("private", "private"), ("old-private", "private"), ("broker", "broker")], ("eu", "us")
    ):
        assert await gateways.call(dialled, site=site, listener="egress") == server
        await gateways.assert_dropped(dialled, STRANGER, site=site, listener="egress")


@pytest.mark.parametrize(
    ("source", "admitted_at"),
    [
        ({"namespaces": ["shop"]}, ()),
        ({"principals": ["*"]}, ()),
        ({"notNamespaces": ["shop"]}, ("eu", "us")),
        ({"notPrincipals": ["*"]}, ("eu", "us")),
        ({"principals": [f"{cluster_trust_domain('us')}/gtm/gateway/us"]}, ("us",)),
    ],
    ids=str,
)
async def test_a_local_caller_has_only_its_gateways_identity(gateways, source, admitted_at):
    await gateways.apply(service_policy("private", source))
    for site in ("eu", "us"):
        assert await gateways.call("private", site=site) == ("private" if site in admitted_at else "")


async def test_a_gateway_that_does_not_vouch_is_checked_by_its_own_address(gateways):
    await gateways.apply_in_eu(service_policy("private", {"ipBlocks": [FRIEND]}))
    await gateways.assert_dropped("private", site="us")
    await gateways.apply_in_eu(service_policy("broker", {"ipBlocks": [FRIEND]}))
    await gateways.assert_dropped("broker", site="us", alpn=checked_alpn(""))
    await gateways.apply_in_eu(service_policy("private", {"ipBlocks": ["127.0.0.0/8"]}))
    assert await gateways.call("private", site="us") == "private"


async def test_denied_silent_clients_hold_no_server_connection(gateways):
    await gateways.apply(service_policy("db", {"ipBlocks": [FRIEND]}))
    before, address = gateways.servers["db"].connections, gateways.mesh.sites["eu"].address
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            reader, writer = await asyncio.open_connection(
                address, gateways.ports["db"], local_addr=(STRANGER, 0)
            )
            stack.callback(writer.close)
            assert await reader.read(100) == b""
        assert await gateways.call("db") == "db"
    assert gateways.servers["db"].connections == before + 1


async def test_each_destination_of_a_split_admits_its_own_clients(gateways):
    await gateways.apply(
        tcp_route("old", "db", "cache"),
        service_policy("db", {"ipBlocks": [FRIEND]}),
        service_policy("cache", {"ipBlocks": [STRANGER]}, action="DENY"),
    )
    assert {await gateways.call("old") for _ in range(40)} == {"db", "cache"}
    before = gateways.servers["db"].connections
    assert {await gateways.call("old", NEIGHBOUR) for _ in range(40)} == {"", "cache"}
    assert gateways.servers["db"].connections == before
    await gateways.assert_dropped("old", STRANGER)


async def test_a_split_drops_the_clients_that_the_dialled_port_denies(gateways):
    await gateways.apply(tcp_route("old", "db", "cache"), service_policy("old", {"ipBlocks": [FRIEND]}))
    assert {await gateways.call("old") for _ in range(40)} == {"db", "cache"}
    await gateways.assert_dropped("old", STRANGER)


@pytest.mark.parametrize("owners", [("private", "broker"), ("old-private", "old-broker")])
async def test_a_port_that_denies_everyone_drops_local_callers(gateways, owners):
    routes = (
        tcp_route("old-private", "private"),
        tcp_route("old-broker", "broker", sni_hosts=["old-broker.shop.global"]),
    )
    await gateways.apply(*routes, *(service_policy(name, {"ipBlocks": [FRIEND]}) for name in owners))
    assert await gateways.call("old-private") == "private"
    assert await gateways.call("old-broker", listener="egress") == "broker"
    await gateways.apply(*routes, *(service_policy(name, None, action="DENY") for name in owners))
    for dialled in {"old-private", "old-broker", *owners}:
        await gateways.assert_dropped(dialled, listener="egress")


async def test_a_denied_gateway_causes_no_connection_and_ejects_no_peer(gateways):
    if CONNECTS_BEFORE_HANDSHAKE in gateways.mesh.sites["eu"].extensions:
        pytest.skip(not_applicable("needs Envoy 1.37"))
    await gateways.apply_in_eu(service_policy("private", {"ipBlocks": ["192.0.2.0/24"]}))
    for _ in range(4):
        await gateways.assert_dropped("private", site="us")
    await assert_no_ejection(gateways)


async def test_an_envoy_that_cannot_wait_for_the_handshake_keeps_rbac_and_is_not_ejected(gateways):
    eu = gateways.mesh.sites["eu"]
    extensions, eu.extensions = eu.extensions, eu.extensions | {CONNECTS_BEFORE_HANDSHAKE}
    try:
        await gateways.apply_in_eu(service_policy("private", {"ipBlocks": ["192.0.2.0/24"]}))
        assert {await gateways.call("private", site="us") for _ in range(20)} == {""}
    finally:
        eu.extensions = extensions
    await assert_no_ejection(gateways)


async def assert_no_ejection(gateways):
    failures = await gateways.mesh.sites["us"].envoy.counters(
        "private.*(ejections_enforced_total|connect_fail)"
    )
    assert failures
    assert not any(failures.values())
    await gateways.apply(service_policy("private", {"ipBlocks": ["127.0.0.0/8"]}))
    assert await gateways.call("private", site="us") == "private"


@pytest.mark.parametrize("allowed", [FRIEND, "127.0.0.0/8"], ids=["gateway denied", "gateway allowed"])
async def test_an_admitted_client_fails_over_from_a_cluster_without_endpoints(gateways, allowed):
    routes = gateways.mesh.fleet.routes
    gateways.mesh.route("shop/db", route("eu", {"us": 100}, ["eu"]), route("us", {"us": 100}))
    try:
        await gateways.apply(tcp_route("old", "db"), service_policy("db", {"ipBlocks": [allowed]}))
        assert {await gateways.call("old") for _ in range(10)} == {"db"}
    finally:
        gateways.mesh.publish(routes=routes)


async def test_a_strict_port_is_closed_without_a_certificate_wherever_it_routes(gateways, tmp_path):
    ca = Authority.create(tmp_path / "ca", MESH)
    spec = {"selector": {"matchLabels": {"app": "old"}}, "mtls": {"mode": "STRICT"}}
    strict = manifest("security.istio.io/v1", "PeerAuthentication", spec)
    manifests = enforced_identity(ca), strict, tcp_route("old", "db")
    eu, sni = gateways.mesh.sites["eu"], tcp_host(ServiceKey("shop", "old"), gateways.ports["old"])
    as_workload = partial(answers, eu.address, eu.ports["egress"], workload_context(ca, "orders"), sni)
    await gateways.apply(*manifests)
    await gateways.assert_dropped("old")
    assert await as_workload() == "db"
    await gateways.apply(*manifests, service_policy("db", None, action="DENY"))
    assert await as_workload() == ""


async def test_rbac_decides_if_only_the_certificate_tells_gateways_apart(gateways):
    principal = f"{cluster_trust_domain('us')}/gtm/gateway/us"
    await gateways.apply(service_policy("private", {"principals": [principal]}))
    assert await gateways.call("private", site="us") == "private"
    await gateways.apply_in_eu(service_policy("private", {"principals": [principal]}, action="DENY"))
    assert await gateways.call("private", site="us") == ""


async def test_behind_the_proxy_protocol_each_field_keeps_its_address(gateways):
    routed = tcp_route("old-broker", "broker", sni_hosts=["old-broker.example.com"])
    await gateways.apply(PROXY_PROTOCOL, routed, service_policy("broker", {"remoteIpBlocks": ["192.0.2.8"]}))
    assert await gateways.call("old-broker", STRANGER, proxied="192.0.2.8") == "broker"
    await gateways.assert_dropped("old-broker", proxied="192.0.2.9")

    await gateways.apply(PROXY_PROTOCOL, routed, service_policy("broker", {"ipBlocks": [FRIEND]}))
    assert await gateways.call("old-broker", FRIEND, proxied=STRANGER) == "broker"
    assert await gateways.call("old-broker", STRANGER, proxied=FRIEND) == ""


async def test_a_route_by_source_obeys_its_destinations_policy(gateways):
    routed = tcp_route("old", "db", source_subnet="127.0.0.8/31")
    await gateways.apply(routed, service_policy("db", {"ipBlocks": [FRIEND]}))
    assert [await gateways.call("old", source) for source in (FRIEND, STRANGER, NEIGHBOUR)] == [
        "db",
        "",
        "old",
    ]


async def test_audit_policies_deny_nobody(gateways):
    audits = (service_policy(name, {"ipBlocks": [STRANGER]}, action="AUDIT") for name in ("old", "db"))
    await gateways.apply(tcp_route("old", "db"), *audits)
    assert [await gateways.call("old", source) for source in (FRIEND, STRANGER)] == ["db", "db"]


async def test_ipv6_clients_are_admitted_by_their_own_range(tmp_path, pki):
    async with running_gateways(tmp_path, pki, ["eu"], bind_address="::1") as gateways:
        await gateways.apply(tcp_route("old", "db"), service_policy("db", {"ipBlocks": ["::1"]}))
        assert await gateways.call("old", "::1") == "db"
        await gateways.apply(tcp_route("old", "db"), service_policy("db", {"ipBlocks": ["::2", "0.0.0.0/0"]}))
        for dialled in ("old", "db"):
            await gateways.assert_dropped(dialled, "::1")
