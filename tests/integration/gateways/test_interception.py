# SPDX-License-Identifier: Apache-2.0
"""Unmodified clients and servers in injected pods, with real packet rules, sidecars and a gateway."""

import asyncio
import os
import shutil
import signal
import sys
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from pathlib import Path

import aiohttp
import msgspec
import pytest
import pytest_asyncio

from gtm.model.interception import INBOUND_CAPTURE_PORT, OUTBOUND_CAPTURE_PORT, LeaderCheckPort
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile
from gtm.xds.snapshot import build_snapshot
from gtm_agent.sidecars.packet_rules import install_nftables_rules
from tests.integration.gateways.injected_cluster import (
    CLUSTER_IP_OF,
    CLUSTER_IPV4,
    EXCLUDED_ADDRESS,
    EXCLUDED_PORT,
    GRPC_PORT,
    NODE,
    PROBE_PORT,
    RULES,
    SMTP_PORT,
    WEB,
    WEB_PORT,
    WEBSOCKET_PORT,
    injected_cluster,
)
from tests.integration.gateways.mesh import ask
from tests.support.endpoint_labels import labelled_report, operation, selecting
from tests.support.envoy import Backend, eventually
from tests.support.gateway_world import Fleet, route, service_document
from tests.support.network_policies import ONLY_FROM_ORDERS, ONLY_TO_WEB, network_with
from tests.support.pods import SKIP_REASON, as_user
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
REDIS = shutil.which("redis-check-rdb")
"""Debian's redis-tools has the server under this name, and starts no system service."""
ONLY_ORDERS = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web}
spec: {rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/orders]}}]}]}
"""
STRICT = """---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {namespace: shop, name: default}
spec: {mtls: {mode: STRICT}}
"""
DENY_ALL = """---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: deny-all}
spec: {}
"""
UNLISTED_PORT, LEADER_CHECK_PORT = 9187, 8008
GRPC_CLIENT = """
import grpc, sys
with grpc.insecure_channel(sys.argv[1], [("grpc.enable_http_proxy", 0)]) as channel:
    print(channel.unary_unary("/test/Echo")(b"hello").decode())
"""
DEAD_GATEWAY = (NODE, 1)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_cluster(tmp_path_factory, pki):
    async with injected_cluster(tmp_path_factory.mktemp("interception"), pki) as cluster:
        yield cluster
        for sidecar in cluster.sidecars.values():
            assert set((await sidecar.counters("update_rejected")).values()) == {0}


@pytest_asyncio.fixture(loop_scope="module")
async def cluster(shared_cluster):
    fleet = shared_cluster.mesh.fleet
    yield shared_cluster
    shared_cluster.mesh.fleet = fleet
    await shared_cluster.configure()
    await shared_cluster.wait_until_meshed()


@asynccontextmanager
async def server_process(pod, port, *command):
    with pod.network():
        process = await asyncio.create_subprocess_exec(*map(str, command), cwd=Path(__file__).parents[3])
    try:
        await eventually(lambda: can_connect(pod, pod.ipv4, port), f"a server on port {port}")
        yield
    finally:
        process.terminate()
        await process.wait()


async def output_of(pod, *command):
    with pod.network():
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    return (await process.communicate())[0].decode().strip()


async def can_connect(pod, address, port):
    try:
        with pod.network():
            _, writer = await asyncio.open_connection(address, port)
    except ConnectionError:
        return False
    writer.close()
    return True


async def greet_and_echo(reader, writer):
    with closing(writer):
        writer.write(b"220 ready\n")
        writer.write(await reader.read())


async def report_peer(reader, writer):
    with closing(writer), suppress(ConnectionError):
        if await reader.readline():
            writer.write(f"{writer.get_extra_info('peername')[0]}\n".encode())


async def peer_seen_by_server(cluster, caller, port):
    """Return the address that `report_peer` sees, or '' if the connection is closed."""
    with cluster.pods[caller].network():
        reader, writer = await asyncio.open_connection(CLUSTER_IP_OF[caller], port)
    with closing(writer), suppress(ConnectionError):
        writer.write(b"\n")
        return (await reader.readline()).decode().strip()
    return ""


async def wait_for_peer(cluster, caller, port, expected):
    async def is_expected():
        return await peer_seen_by_server(cluster, caller, port) == expected

    await eventually(is_expected, f"the server to see {expected!r}")


async def wait_for_host(cluster, sent, expected):
    async def is_expected():
        return (await cluster.request("orders", host=sent))[1].get("host") == expected

    await eventually(is_expected, f"the server to see the host {expected}")


@pytest.mark.parametrize("port", [SMTP_PORT, 2525], ids=["exported", "unknown"])
async def test_a_tcp_server_without_policies_sees_its_caller(cluster, port):
    with cluster.pods["web"].network():
        server = await asyncio.start_server(report_peer, port=port)
    with closing(server):
        await wait_for_peer(cluster, "orders", port, cluster.pods["orders"].ipv4)
        await wait_for_peer(cluster, "catalog", port, cluster.pods["catalog"].ipv6)


async def test_tcp_calls_to_a_single_active_service_need_a_gateway(cluster):
    spec = {"routing": {"singleActive": "manual"}}
    database = service_document("shop/web", protocol="TCP", port=SMTP_PORT, request=None, spec=spec)
    fleet = replace(cluster.mesh.fleet, services=(database,))
    with cluster.pods["web"].network():
        server = await asyncio.start_server(report_peer, port=SMTP_PORT)
    with closing(server):
        cluster.assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")
        await wait_for_peer(cluster, "orders", SMTP_PORT, "192.168.1.1")  # the node, which has the gateway

        cluster.gateways = set()
        await wait_for_peer(cluster, "orders", SMTP_PORT, "")


async def test_a_later_policy_closes_a_direct_tcp_port_and_its_connections(cluster):
    accepted = []

    async def serve(reader, writer):
        accepted.append(writer)
        await report_peer(reader, writer)

    with cluster.pods["web"].network():
        server = await asyncio.start_server(serve, port=2526)
    await wait_for_peer(cluster, "orders", 2526, cluster.pods["orders"].ipv4)
    reader, writer = await asyncio.open_connection(cluster.pods["web"].ipv4, 2526)
    with closing(server), closing(writer):
        await cluster.configure(ONLY_ORDERS, replace(WEB, target_ports=((80, "http"), (SMTP_PORT, 2526))))

        for caller in CLUSTER_IP_OF:
            await wait_for_peer(cluster, caller, 2526, "")
        writer.write(b"\n")
        with pytest.raises(ConnectionResetError):
            await reader.readline()
    for connection in accepted:
        connection.close()


async def test_a_pod_whose_rules_capture_every_port_keeps_working(cluster):
    """Such rules ignore announcements, and stay until the pod is recreated."""
    pod = cluster.pods["web"]
    with pod.network():
        server = await asyncio.start_server(report_peer, port=2525)
    await output_of(pod, "/usr/sbin/nft", "flush chain inet gtm announcements; flush set inet gtm alive")
    with closing(server):
        await wait_for_peer(cluster, "orders", 2525, pod.ipv4)
        assert await cluster.call("orders") == (200, "orders")

        with pod.network():
            install_nftables_rules(RULES)
        await wait_for_peer(cluster, "orders", 2525, cluster.pods["orders"].ipv4)
    await until_answered(lambda: has_announced_ports(pod))


async def has_announced_ports(pod):
    return "expires" in await output_of(pod, "/usr/sbin/nft", "list set inet gtm proxied")


async def test_a_frozen_sidecar_opens_no_port(cluster):
    server, pid = cluster.pods["web"], cluster.sidecars["web"].pid

    async def announcements_expired():
        return not await has_announced_ports(server)

    await cluster.configure(ONLY_ORDERS)
    await cluster.wait_for((403, ""), "catalog")
    assert not await announcements_expired()
    os.kill(pid, signal.SIGSTOP)
    try:
        await until_answered(announcements_expired, pause_s=0.5)
        reader, writer = await asyncio.open_connection(server.ipv4, WEB_PORT)
        writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
    finally:
        os.kill(pid, signal.SIGCONT)
    with closing(writer):
        assert b" 403 " in await reader.readline()


@pytest.mark.parametrize("path", ["local", "remote", "no-gateway"])
async def test_the_server_sees_the_host_that_the_caller_sent(cluster, path):
    await wait_for_host(cluster, "web", "web")
    if path == "remote":
        cluster.mesh.route("shop/web", route("eu", {"us": 100}))
        await cluster.mesh.settle()
    elif path == "no-gateway":
        cluster.gateways = {DEAD_GATEWAY}
        await cluster.wait_for((200, ""), "orders")
    (remote,) = cluster.mesh.sites["us"].backends["shop/web"]
    remote.reset()

    for host in (
        "web",
        "Web.shop.svc:80",
        "[fd00:96::10]",
        "other.shop.global",
        f"web.shop.global:{GRPC_PORT}",
    ):
        status, headers = await cluster.request("orders", host=host)
        assert (status, headers["host"]) == (200, host)
        assert not headers.keys() & {"x-gtm-original", "x-gtm-service", "x-gtm-host"}
    assert bool(remote.requests) == (path == "remote")

    cluster.services = [replace(WEB, rewrites_host=True)]
    await wait_for_host(cluster, "web", "web.shop.global")


async def test_a_host_cannot_avoid_an_access_rule(cluster):
    deny = (
        ONLY_ORDERS.partition("spec:")[0]
        + "spec: {action: DENY, rules: [{to: [{operation: {hosts: [%s]}}]}]}"
    )

    await wait_for_host(cluster, "admin.test", "admin.test")
    await cluster.configure(deny % "admin.test")
    await wait_for_host(cluster, "admin.test", "web.shop.global")

    await cluster.configure(deny % "web.shop.global")
    await cluster.wait_for((403, ""), "orders")


async def test_an_external_gateway_gets_the_host_that_it_routes_by(cluster):
    await wait_for_host(cluster, "web", "web")
    external = msgspec.structs.replace(cluster.mesh.sites["us"].gateway, routes_by_host=True)

    class FleetWithProfile(Fleet):
        def world(self):
            return super().world().evolve(profiles=Map(us=ClusterProfile(gateways=(external,))))

    cluster.site.publish(FleetWithProfile(**vars(cluster.mesh.fleet)))

    await wait_for_host(cluster, "web", "web.shop.global")


async def test_a_caller_without_a_sidecar_cannot_replace_the_host(cluster):
    async with aiohttp.ClientSession() as session:
        _, _, echo = await ask(
            session,
            cluster.site,
            headers={"x-gtm-original": "10.96.0.10:80/admin.test", "x-gtm-host": "admin.test"},
        )
    assert echo["host"] == "web.shop.global"
    assert "x-gtm-original" not in echo["headers"]


@pytest.mark.parametrize(
    ("settings", "policies"),
    [(("sessionAffinity: ClientIP",), []), ((), [ONLY_FROM_ORDERS]), ((), [ONLY_TO_WEB])],
    ids=["affinity", "ingress-policy", "egress-policy"],
)
async def test_kubernetes_settings_keep_calls_direct_unless_a_policy_forbids_it(cluster, settings, policies):
    service = replace(WEB, kube_proxy_settings=settings)
    cluster.services, cluster.network = [service], network_with(*policies)
    await cluster.wait_for((200, ""), "orders")

    await cluster.configure(ONLY_ORDERS, service, cluster.network)
    await cluster.wait_for((200, "orders"), "orders")


async def test_only_the_allowed_workload_passes_and_the_pod_ip_is_no_bypass(cluster):
    server = cluster.pods["web"]
    assert await cluster.call("catalog", server.ipv6, WEB_PORT) == (200, "")

    await cluster.configure(ONLY_ORDERS)

    await cluster.wait_for((403, ""), "catalog")
    assert await cluster.call("orders") == (200, "orders")
    assert await cluster.call("catalog", server.ipv6, WEB_PORT) == (403, "")
    assert await cluster.call("orders", server.ipv4, WEB_PORT) == (403, "")


@pytest.mark.parametrize(("http_ports", "denied_status"), [({9100}, 403), (set(), 0)], ids=["http", "tcp"])
async def test_policies_cover_a_port_that_the_global_service_omits(cluster, http_ports, denied_status):
    server = cluster.pods["web"]
    service = replace(WEB, target_ports=(*WEB.target_ports, (9100, 9101)), http_ports=frozenset(http_ports))
    port_is_allowed = ONLY_ORDERS.replace("rules: [", "rules: [{to: [{operation: {ports: ['9100']}}]}, ")
    port_is_permissive = STRICT.replace(
        "spec: {", "spec: {selector: {matchLabels: {app: web}}, portLevelMtls: {9100: {mode: PERMISSIVE}}, "
    )
    steps = [(ONLY_ORDERS, denied_status), (port_is_allowed, 200), (STRICT, 0), (port_is_permissive, 200)]
    with server.network():
        backend = await Backend("metrics").start(server.ipv6, 9101)
    try:
        for manifests, status in steps:
            await cluster.configure(manifests, service)
            await cluster.wait_for((status, ""), "catalog", server.ipv6, 9101)
    finally:
        await backend.close()


@asynccontextmanager
async def greeting_servers(cluster, *ports):
    """Serve in `web`, and in `orders`, which no Service selects."""
    async with AsyncExitStack() as stack:
        for name in ("web", "orders"):
            with cluster.pods[name].network():
                for port in ports:
                    stack.enter_context(closing(await asyncio.start_server(greet, port=port)))
        yield


async def greet(reader, writer):
    with closing(writer), suppress(ConnectionError):
        writer.write(b"hello\n")
        await reader.read()


async def is_greeted(address, port):
    reader, writer = await asyncio.open_connection(address, port)
    with closing(writer), suppress(ConnectionError):
        return bool(await reader.readline())
    return False


async def wait_for_greetings(expected):
    """`expected` maps (address, port) to whether the node gets the server's greeting."""

    async def matches():
        return {socket: await is_greeted(*socket) for socket in expected} == expected

    await eventually(matches, f"greetings: {expected}")


async def test_a_deny_all_policy_closes_unlisted_ports_and_their_connections(cluster):
    web, orders = cluster.pods["web"], cluster.pods["orders"]
    cluster.leader_checks = [LeaderCheckPort(service=WEB.key, port=LEADER_CHECK_PORT)]
    unlisted = [(web.ipv4, UNLISTED_PORT), (web.ipv6, UNLISTED_PORT), (orders.ipv4, UNLISTED_PORT)]
    needed = [(web.ipv4, port) for port in (EXCLUDED_PORT, PROBE_PORT, LEADER_CHECK_PORT)]
    async with greeting_servers(cluster, UNLISTED_PORT, EXCLUDED_PORT, PROBE_PORT, LEADER_CHECK_PORT):
        await cluster.configure(ONLY_ORDERS + STRICT)
        await cluster.wait_for((403, ""), "catalog")
        assert all([await is_greeted(*socket) for socket in unlisted])
        reader, writer = await asyncio.open_connection(web.ipv4, UNLISTED_PORT)
        check_reader, check_writer = await asyncio.open_connection(web.ipv4, LEADER_CHECK_PORT)
        with closing(writer), closing(check_writer):
            await reader.readline()

            await cluster.configure(ONLY_ORDERS + STRICT + DENY_ALL)

            await wait_for_greetings(dict.fromkeys(unlisted, False))
            assert all([await is_greeted(*socket) for socket in needed])
            assert not await is_greeted(orders.ipv4, LEADER_CHECK_PORT)
            assert await cluster.call("orders") == (200, "orders")
            writer.write(b"\n")
            with pytest.raises(ConnectionResetError):
                await reader.readline()
            check_writer.write_eof()
            assert await check_reader.read() == b"hello\n"

        await cluster.configure()
        await wait_for_greetings(dict.fromkeys(unlisted, True))


async def test_rules_open_a_port_that_a_mesh_wide_deny_all_policy_closes(cluster):
    orders = cluster.pods["orders"]
    rules = "[{to: [{operation: {ports: ['9187']}}]}, {from: [{source: {ipBlocks: ['fd00::/16']}}]}]"
    allow = DENY_ALL.replace(
        "spec: {}", f"spec: {{selector: {{matchLabels: {{app: orders}}}}, rules: {rules}}}"
    )
    async with greeting_servers(cluster, UNLISTED_PORT, 9188):
        await cluster.configure(DENY_ALL.replace("shop", "istio-system") + allow)

        await wait_for_greetings(
            {
                (cluster.pods["web"].ipv4, UNLISTED_PORT): False,
                (orders.ipv4, UNLISTED_PORT): True,
                (orders.ipv4, 9188): False,
                (orders.ipv6, 9188): True,
            }
        )


async def test_strict_closes_plaintext_and_needs_no_destination_rule(cluster):
    pod_socket = (cluster.pods["web"].ipv4, WEB_PORT)

    await cluster.configure(STRICT)

    await cluster.wait_for((0, ""), "orders", *pod_socket)
    await cluster.wait_for((0, ""), "catalog", cluster.pods["web"].ipv6, WEB_PORT)
    await cluster.wait_until_meshed()
    await cluster.configure()
    await cluster.wait_for((200, ""), "orders", *pod_socket)


@pytest.mark.parametrize("gateways", [set(), {DEAD_GATEWAY}], ids=["none-listed", "unreachable"])
async def test_calls_go_to_the_local_service_without_gateways(cluster, gateways):
    cluster.gateways = gateways

    for caller in CLUSTER_IP_OF:
        await cluster.wait_for((200, ""), caller)
        assert {await cluster.call(caller, method="POST") for _ in range(10)} == {(200, "")}


async def test_a_policy_turns_the_direct_fallback_off(cluster):
    await cluster.configure(ONLY_ORDERS)
    cluster.gateways = {DEAD_GATEWAY}

    for caller in CLUSTER_IP_OF:
        await cluster.wait_for((503, ""), caller)


async def test_grpc_and_websockets_work_with_and_without_gateways(cluster):
    server, client = cluster.pods["web"], cluster.pods["orders"]

    async def gateway_requests():
        return sum((await cluster.sidecars["orders"].counters("cluster.gateways.upstream_rq_total")).values())

    async def exchange():
        assert (
            await output_of(client, sys.executable, "-c", GRPC_CLIENT, f"ipv4:{CLUSTER_IPV4}:{GRPC_PORT}")
            == "hello"
        )
        url = f"http://{CLUSTER_IPV4}:{WEBSOCKET_PORT}/websocket"
        with client.network():
            async with aiohttp.ClientSession() as session, session.ws_connect(url) as websocket:
                await websocket.send_bytes(b"hello")
                assert await websocket.receive_bytes() == b"hello"

    backend = (sys.executable, "-m", "tests.bystander.backend", WEBSOCKET_PORT, GRPC_PORT, 0, server.ipv4)
    async with server_process(server, WEBSOCKET_PORT, *backend):
        before = await gateway_requests()
        await exchange()
        assert await gateway_requests() == before + 2
        cluster.gateways = {DEAD_GATEWAY}
        await cluster.wait_for((200, ""), "orders")
        await exchange()


@pytest.mark.parametrize("caller", CLUSTER_IP_OF)
@pytest.mark.parametrize("port", [SMTP_PORT, 2525], ids=["exported", "unknown"])
async def test_a_server_first_protocol_passes_through_with_a_half_close(cluster, caller, port):
    with cluster.pods["web"].network():
        server = await asyncio.start_server(greet_and_echo, port=port)
    with cluster.pods[caller].network():
        reader, writer = await asyncio.open_connection(CLUSTER_IP_OF[caller], port)
    with closing(server), closing(writer):
        assert await reader.readline() == b"220 ready\n"
        writer.write(bytes(range(256)))
        writer.write_eof()
        assert await reader.read() == bytes(range(256))
    assert set((await cluster.sidecars["web"].counters("downstream_pre_cx_timeout")).values()) == {0}


async def test_a_service_that_opts_out_stays_local_and_other_connections_are_not_drained(cluster):
    cluster.services = [replace(WEB, intercepted_cluster_ips=())]

    for caller in CLUSTER_IP_OF:
        await cluster.wait_for((200, ""), caller)
    assert set((await cluster.sidecars["orders"].counters("total_listeners_draining")).values()) == {0}


@pytest.mark.skipif(REDIS is None, reason="redis-tools is not installed")
async def test_redis_passes_through(cluster, tmp_path):
    (tmp_path / "redis-server").symlink_to(REDIS)
    command = (tmp_path / "redis-server", "--protected-mode", "no", "--dir", tmp_path)
    async with server_process(cluster.pods["web"], 6379, *command):
        replies = [
            await output_of(cluster.pods[caller], "redis-cli", "-h", address, "incr", "calls")
            for caller, address in CLUSTER_IP_OF.items()
        ]
    assert replies == ["1", "2"]


@pytest.fixture
def postgres_directory():
    with tempfile.TemporaryDirectory() as directory:
        shutil.chown(directory, "nobody")
        yield Path(directory)


@pytest.mark.skipif(POSTGRES is None, reason="PostgreSQL is not installed")
async def test_postgresql_passes_through(cluster, postgres_directory):
    server, nobody = cluster.pods["web"], as_user("nobody")
    await output_of(
        server, *nobody, POSTGRES.with_name("initdb"), "--no-sync", "--no-locale", postgres_directory
    )
    (postgres_directory / "pg_hba.conf").write_text("host all all all trust\n")

    async def query(pod, address):
        database = f"host={address} user=nobody dbname=postgres"
        return await output_of(pod, POSTGRES.with_name("psql"), database, "-XAtc", "select 6 * 7")

    async with server_process(
        server, 5432, *nobody, POSTGRES, "-F", "-D", postgres_directory, "-h", "*", "-k", ""
    ):
        await eventually(lambda: query(server, "127.0.0.1"), "the end of PostgreSQL's startup")
        for caller, address in CLUSTER_IP_OF.items():
            assert await query(cluster.pods[caller], address) == "42"


async def test_excluded_ports_and_networks_bypass_the_sidecars(cluster):
    """Nothing listens at these addresses, so only a sidecar accepts a connection."""
    client = cluster.pods["orders"]
    await eventually(lambda: can_connect(client, CLUSTER_IPV4, 7001), "a captured connection")
    assert not await can_connect(client, CLUSTER_IPV4, EXCLUDED_PORT)
    assert not await can_connect(client, EXCLUDED_ADDRESS, 7001)


async def test_a_connection_to_a_capture_port_is_rejected_and_does_not_loop(cluster):
    server = cluster.pods["web"]
    assert not await can_connect(server, "127.0.0.1", OUTBOUND_CAPTURE_PORT)
    assert not await can_connect(server, server.ipv4, INBOUND_CAPTURE_PORT)
    assert await cluster.call("orders", server.ipv4, INBOUND_CAPTURE_PORT) == (0, "")


async def test_a_sidecar_enforces_the_policies_that_select_its_own_pod(cluster):
    own, other = ({"app": "web", "tier": tier} for tier in ("any", "other"))
    policies = [
        selecting(name, labels, "DENY", operation(methods=[method]))
        for name, labels, method in (("own", own, "PUT"), ("other", other, "POST"))
    ]
    fleet, pod = cluster.mesh.fleet, cluster.pods["web"].ipv4
    report = labelled_report(own, other, ports=((80, WEB_PORT),))
    cluster.mesh.fleet = replace(
        fleet, reports=dict.fromkeys([("shop/web", "eu"), ("shop/web", "us")], report)
    )
    await cluster.configure("".join(f"---\n{policy}\n" for policy in policies))
    await cluster.wait_for((403, ""), "orders", pod, WEB_PORT, "PUT")
    assert await cluster.call("orders", pod, WEB_PORT, "POST") == (200, "")
    assert await cluster.call("orders", method="POST") == (403, "")
