# SPDX-License-Identifier: Apache-2.0
"""WebSocket, HTTP/2, HTTP/3, gRPC and bodies of any size, through real gateways.

Cluster us serves eu's callers and clients, so each request crosses an egress or public listener and an
ingress listener.
"""

import asyncio
import hashlib
import io
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import aiohttp
import grpc
import pytest
import pytest_asyncio

from gtm.lab.faults.network_partition import partition_unsupported_reason
from tests.integration.gateways.mesh import Mesh, Site, ask, running_mesh
from tests.integration.gateways.streams import (
    NAME,
    ClientEnvoy,
    GrpcBackend,
    StreamBackend,
    expect_continue,
)
from tests.support.envoy import eventually
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import LabPki, Leaf, cluster_trust_domain, forge

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

DRAIN_S = 2
"""How long gateways let connections of replaced filter chains live."""
WEB, ECHO = "web.example.com", "echo.example.com"
LARGE = 8 << 20
QUIET_S = 6
"""How long a stream waits for its next message."""
RETRY = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: echo}
spec:
  hosts: [echo]
  http: [{route: [{destination: {host: echo}}], retries: {attempts: 2}}]
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory, pki: LabPki) -> AsyncIterator[Mesh]:
    """eu, whose public listener has TLS and HTTP/3, and us, which serves both services."""
    services = (
        service_document("shop/web", [WEB], request="1s"),
        service_document("shop/echo", [ECHO], protocol="GRPC", request=None),
    )
    routes = {str(one.service): (route("eu", {"us": 100}), route("us", {"us": 100})) for one in services}
    folder = tmp_path_factory.mktemp("protocols")
    keys = forge(
        pki.root / "authorities" / cluster_trust_domain("eu"), Leaf(dns_names=(WEB, ECHO), ends_s=7200)
    )
    async with running_mesh(
        folder,
        pki,
        ["eu", "us"],
        services,
        routes,
        backends=0,
        public_keys={"eu": keys},
        arguments=("--drain-time-s", str(DRAIN_S)),
    ) as found:
        us = found.sites["us"]
        us.backends["shop/web"] = [await StreamBackend(f"web-{n}").start(us.address) for n in range(2)]
        us.backends["shop/echo"] = [await GrpcBackend("echo-0").start(us.address)]
        us.refresh()
        await found.settle()
        yield found
        assert found.refusals == []


@pytest.fixture(scope="module")
def eu(mesh: Mesh) -> Site:
    return mesh.sites["eu"]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def session() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=20)) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(
    eu: Site, pki: LabPki, tmp_path_factory: pytest.TempPathFactory
) -> AsyncIterator[ClientEnvoy]:
    """A client of eu's public listener that speaks HTTP/2 and HTTP/3."""
    found = ClientEnvoy(tmp_path_factory.mktemp("client"))
    anchors = pki.clusters["eu"].bundle().pem().decode()
    await found.start(eu.address, eu.ports["public"], WEB, anchors)
    yield found
    await found.close()


async def echoed(socket: aiohttp.ClientWebSocketResponse, text: str) -> str:
    await socket.send_str(text)
    return str((await socket.receive(timeout=45)).data)


async def test_a_websocket_outlives_the_request_timeout_and_health_changes(
    mesh: Mesh, eu: Site, session: aiohttp.ClientSession
) -> None:
    url = f"http://{eu.address}:{eu.ports['egress']}/socket"
    async with session.ws_connect(url, headers={"host": "web.shop.global"}) as socket:
        first = await echoed(socket, "a")
        name = first.partition(":")[0]
        us = mesh.sites["us"]
        for unhealthy in ({name}, {"web-0", "web-1"} - {name}, set()):
            us.unhealthy = unhealthy
            us.refresh()
            await mesh.settle()
            assert await echoed(socket, "b") == f"{name}: b"
        with pytest.raises(TimeoutError):
            await socket.receive(timeout=1.2)  # longer than timeouts.request
        assert await echoed(socket, "c") == f"{name}: c"


async def test_bodies_of_any_size_pass_both_ways(eu: Site, session: aiohttp.ClientSession) -> None:
    base, headers = f"http://{eu.address}:{eu.ports['egress']}", {"host": "web.shop.global"}
    body = bytes(range(256)) * (LARGE // 256)
    for method in ("PUT", "POST"):
        async with session.request(method, f"{base}/body", data=io.BytesIO(body), headers=headers) as answer:
            assert answer.status == 200
            told = await answer.json()
            assert (told["length"], told["sha256"]) == (LARGE, hashlib.sha256(body).hexdigest())
    async with session.get(f"{base}/bytes?n={LARGE}", headers=headers) as answer:
        assert len(await answer.read()) == LARGE


async def test_the_endpoint_decides_the_response_to_expect_100_continue(eu: Site) -> None:
    where = eu.address, eu.ports["egress"]
    assert await expect_continue(*where, "/body", b"x" * 1000) == ([100, 200], 1000)
    assert await expect_continue(*where, "/refuse", b"x" * 1000) == ([413], 0)


async def test_http_1_0_clients_are_served_and_a_host_may_end_in_a_dot(eu: Site) -> None:
    """nginx uses HTTP/1.0 for its upstreams, and a trailing dot skips the caller's DNS search list."""
    async with aiohttp.ClientSession(version=aiohttp.HttpVersion10) as old:
        for side, host in (("egress", "web.shop.global"), ("egress", "web.shop.global.")):
            status, _, told = await ask(old, eu, side=side, host=host, path="/body")
            assert (status, told.get("length")) == (200, 0)


@pytest.mark.parametrize("version", ["h2", "h3"])
async def test_clients_speak_http2_and_http3_to_the_public_listener(
    eu: Site, client: ClientEnvoy, session: aiohttp.ClientSession, version: str
) -> None:
    base, headers = f"http://{client.address}:{client.ports[version]}", {"host": WEB}
    async with session.put(f"{base}/body", data=io.BytesIO(bytes(LARGE)), headers=headers) as answer:
        assert answer.status == 200, await answer.text()
        assert (await answer.json())["length"] == LARGE
        assert (answer.headers.get("alt-svc") is None) is (version == "h3")
        if version == "h2":
            assert answer.headers["alt-svc"] == f'h3=":{eu.ports["public"]}"; ma=3600'
    async with session.ws_connect(f"{base}/socket", headers=headers) as socket:
        assert (await echoed(socket, "a")).endswith(": a")
    assert eu.envoy is not None
    seen = await eu.envoy.counters(f"http.public.downstream_cx_http{version[1]}_total")
    assert sum(seen.values()) > 0


async def test_grpc_streams_and_trailers_cross_clusters(mesh: Mesh, eu: Site, pki: LabPki) -> None:
    options = [("grpc.default_authority", "echo.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        call = channel.unary_unary("/echo.Echo/Say")(b"", timeout=45)
        assert await call == b"echo-0"
        assert dict(await call.trailing_metadata())[NAME] == "echo-0"
        counting = channel.unary_stream("/echo.Echo/Count")(b"3", timeout=45)
        assert [part async for part in counting] == [b"0", b"1", b"2"]
        assert dict(await counting.trailing_metadata())[NAME] == "echo-0"
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            assert not [part async for part in channel.unary_stream("/echo.Echo/Count")(b"0", timeout=45)]
        assert refused.value.code() is grpc.StatusCode.OUT_OF_RANGE
        talking = channel.stream_stream("/echo.Echo/Echo")(timeout=30)
        for word in (b"a", b"b"):
            await talking.write(word)
            assert await talking.read() == b"echo-0: " + word
        await talking.done_writing()
    # The same over TLS, where the protocol is agreed upon in the handshake.
    secure = grpc.ssl_channel_credentials(pki.clusters["eu"].bundle().pem())
    options = [("grpc.default_authority", ECHO), ("grpc.ssl_target_name_override", ECHO)]
    public = f"{eu.address}:{eu.ports['public']}"
    async with grpc.aio.secure_channel(public, secure, options=options) as channel:
        assert await channel.unary_unary("/echo.Echo/Say")(b"", timeout=45) == b"echo-0"


async def test_a_quiet_stream_stays_open(eu: Site) -> None:
    # gRPC's servers hang up on who pings them often while nothing moves.
    options = [("grpc.default_authority", "echo.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        talking = channel.stream_stream("/echo.Echo/Echo")(timeout=60)
        await talking.write(b"a")
        assert await talking.read() == b"echo-0: a"
        further = asyncio.ensure_future(talking.read())
        assert await asyncio.wait({further}, timeout=QUIET_S) == (set(), {further})
        await talking.write(b"b")
        assert await further == b"echo-0: b"
        await talking.done_writing()


@contextmanager
def cut_off(site: Site) -> Iterator[None]:
    """Block all traffic to and from the site's ingress."""
    port = site.ports["ingress"]
    table = f"table inet gtm_test_{port}"
    rules = f"type filter hook output priority 0; tcp dport {port} drop; tcp sport {port} drop;"
    with subprocess.Popen(["nft", "--interactive"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as nft:
        assert nft.stdin is not None
        assert nft.stdout is not None
        nft.stdin.write(f"{table} {{ flags owner; chain sent {{ {rules} }}; }}\nlist {table}\n".encode())
        nft.stdin.flush()
        assert table.encode() in nft.stdout.readline()
        try:
            yield
        finally:
            nft.kill()  # its table goes with it


@pytest.mark.skipif(partition_unsupported_reason() != "", reason=partition_unsupported_reason())
async def test_a_grpc_stream_fails_before_its_deadline_when_the_link_is_cut(mesh: Mesh, eu: Site) -> None:
    options = [("grpc.default_authority", "echo.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        for word in (b"", b"b"):
            talking = channel.stream_stream("/echo.Echo/Echo")(timeout=60, wait_for_ready=True)
            await talking.write(b"a")
            assert await talking.read() == b"echo-0: a"
            with cut_off(mesh.sites["us"]):
                if word:
                    await talking.write(word)
                with pytest.raises(grpc.aio.AioRpcError) as ended:
                    await talking.read()
            assert ended.value.code() is not grpc.StatusCode.DEADLINE_EXCEEDED


async def test_a_route_retries_on_a_grpc_status(mesh: Mesh, eu: Site) -> None:
    backend = mesh.sites["us"].backends["shop/echo"][0]
    assert isinstance(backend, GrpcBackend)
    options = [("grpc.default_authority", "echo.shop.global")]
    async with grpc.aio.insecure_channel(f"{eu.address}:{eu.ports['egress']}", options=options) as channel:
        say = channel.unary_unary("/echo.Echo/Say")
        backend.unavailable = 1
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await say(b"", timeout=45)  # nobody has said that it may be sent twice
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
        mesh.publish(policies=(policy_document(RETRY),))
        await mesh.settle()
        backend.unavailable, backend.tries = 2, 0
        assert await say(b"", timeout=45) == b"echo-0"
        assert backend.tries == 3
        backend.unavailable = 0


async def test_a_grpc_call_gets_unavailable_without_any_endpoint(mesh: Mesh, eu: Site) -> None:
    us = mesh.sites["us"]
    kept, us.backends["shop/echo"] = us.backends["shop/echo"], []
    us.refresh()
    await mesh.settle()
    options = [("grpc.default_authority", "echo.shop.global")]
    try:
        async with grpc.aio.insecure_channel(
            f"{eu.address}:{eu.ports['egress']}", options=options
        ) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await channel.unary_unary("/echo.Echo/Say")(b"", timeout=45)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
    finally:
        us.backends["shop/echo"] = kept
        us.refresh()
        await mesh.settle()
    await eventually(lambda: us.served().ingress != frozenset(), "served again")


async def test_a_drained_cluster_closes_long_lived_connections_and_still_serves_new_ones(
    mesh: Mesh, eu: Site, session: aiohttp.ClientSession
) -> None:
    us = mesh.sites["us"]
    through_eu = f"http://{eu.address}:{eu.ports['egress']}"
    inside, outside = {"host": "web.shop.global"}, {"host": WEB}
    public = f"http://{us.address}:{us.ports['public']}"
    async with (
        session.ws_connect(f"{through_eu}/socket", headers=inside) as peers,
        session.ws_connect(f"{public}/socket", headers=outside) as clients,
    ):
        for socket in (peers, clients):
            assert (await echoed(socket, "a")).endswith(": a")
        began = asyncio.get_running_loop().time()
        mesh.publish(drained=("us",))
        await mesh.settle()
        for socket in (peers, clients):
            assert (await echoed(socket, "b")).endswith(": b"), "not before its time is over"
        for socket in (peers, clients):
            ended = await socket.receive(timeout=30)
            assert ended.type in {aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.ERROR}, ended
        assert asyncio.get_running_loop().time() - began > DRAIN_S / 2
    async with session.ws_connect(f"{public}/socket", headers=outside) as late:
        assert (await echoed(late, "c")).endswith(": c")
    mesh.publish(drained=())
    await mesh.settle()
