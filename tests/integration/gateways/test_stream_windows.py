# SPDX-License-Identifier: Apache-2.0
"""Larger stream windows in real gateways, beside a service that must not notice."""

import asyncio
import contextlib
import re
import resource
import socket
import subprocess
from pathlib import Path

import pytest
import yaml

from gtm.xds.resources.names import gateway_host
from tests.integration.gateways.mesh import apply, running_mesh
from tests.integration.gateways.streams import GrpcBackend, StreamBackend
from tests.integration.gateways.test_identity import client_context
from tests.integration.gateways.test_slow_callers import (
    MIB,
    RULES,
    open_channel,
    stall_http,
    total,
    until_buffers_are_full,
)
from tests.support.envoy import DEADLINE_S, eventually
from tests.support.gateway_world import route, service_document

pytestmark = pytest.mark.integration

DRAIN_S = 1
SETTINGS_INITIAL_WINDOW_SIZE = b"\x00\x04"


def services(window_mib):
    return (
        service_document("shop/files", request=None, spec={"streamWindowMib": window_mib}),
        service_document("shop/rpc", protocol="GRPC", request=None),
    )


@pytest.fixture
async def mesh(tmp_path, pki):
    """Callers in eu, whose requests all go to us."""
    routes = dict.fromkeys(["shop/files", "shop/rpc"], (route("eu", {"us": 100}), route("us", {"us": 100})))
    arguments = ("--drain-time-s", str(DRAIN_S))
    async with running_mesh(
        tmp_path, pki, ["eu", "us"], services(None), routes, 0, arguments=arguments
    ) as mesh:
        us = mesh.sites["us"]
        us.backends["shop/files"] = [await StreamBackend("files").start(us.address)]
        us.backends["shop/rpc"] = [await GrpcBackend("rpc").start(us.address)]
        await apply(mesh, RULES)
        yield mesh
        assert mesh.refusals == []


@pytest.fixture
async def stack(mesh):
    async with contextlib.AsyncExitStack() as stack:
        yield stack


async def set_window(mesh, window_mib):
    mesh.publish(services=services(window_mib))
    await mesh.settle()

    async def is_applied():
        pattern = "^listener_manager.total_(listeners_warming|filter_chains_draining)$"
        return not any([await total(site, pattern) for site in mesh.sites.values()])

    await eventually(is_applied, "the listeners were updated, and the old filter chains closed")


async def open_bystander(mesh, stack):
    """Open a stream of the other service, and return a function that checks it."""
    call = (await open_channel(stack, mesh.sites["eu"])).stream_stream("/echo.Echo/Echo")()
    stack.callback(call.cancel)

    async def check():
        await call.write(b"hello")
        assert await call.read() == b"rpc: hello"

    await check()
    return check


async def ingress_window(mesh, pki, *extra_protocols):
    """Return the stream window that the ingress of us announces to a gateway."""
    us, context = mesh.sites["us"], client_context(pki.gateway("eu"))
    context.set_alpn_protocols(["h2", *extra_protocols])
    async with asyncio.timeout(DEADLINE_S):
        reader, writer = await asyncio.open_connection(
            us.address, us.ports["ingress"], ssl=context, server_hostname=gateway_host("us")
        )
        try:
            writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\x00\x00\x00\x04\x00\x00\x00\x00\x00")
            header = await reader.readexactly(9)
            payload = await reader.readexactly(int.from_bytes(header[:3]))
        finally:
            writer.transport.abort()
    settings = {payload[at : at + 2]: payload[at + 2 : at + 6] for at in range(0, len(payload), 6)}
    return int.from_bytes(settings[SETTINGS_INITIAL_WINDOW_SIZE])


async def test_a_window_applies_to_its_service_alone_and_its_changes_close_no_other_stream(mesh, stack, pki):
    eu, check_bystander = mesh.sites["eu"], await open_bystander(mesh, stack)
    for window_mib in (8, 2):
        await set_window(mesh, window_mib)
        assert await ingress_window(mesh, pki, f"gtm-window-{window_mib}") == window_mib * MIB
        assert await ingress_window(mesh, pki) == MIB // 2
        await stall_http(stack, eu)
        received = f"shop_files.{window_mib}MiB.peer.upstream_cx_rx_bytes_total$"

        async def window_is_used(received=received, window_mib=window_mib):
            return await total(eu, received) >= window_mib * MIB

        await eventually(window_is_used, "the service's own pool received a whole window")
        await check_bystander()
    await set_window(mesh, None)
    assert await ingress_window(mesh, pki, "gtm-window-2") == MIB // 2
    await check_bystander()


async def set_peer_window(mesh, window_mib):
    """Act like the agent of eu after it has measured the round trip to us."""
    eu = mesh.sites["eu"]
    eu.replica.hops.set_response_windows({"us": window_mib * MIB} if window_mib else {})
    eu.refresh()
    await mesh.settle()

    async def is_applied():
        return not await total(eu, "^cluster_manager.warming_clusters$")

    await eventually(is_applied, "the new pool is in use")


async def test_a_new_window_for_a_peer_applies_to_new_downloads_and_resets_no_stream(mesh, stack, pki):
    eu, bystanders = mesh.sites["eu"], [await open_bystander(mesh, stack)]
    received, listener_updates = "^cluster.us.*peer.upstream_cx_rx_bytes_total$", "listener_modified$"
    updates_before = await total(eu, listener_updates)
    for window_mib in (4, 2, 0):
        await set_peer_window(mesh, window_mib)
        bystanders.append(await open_bystander(mesh, stack))
        expected = await total(eu, received) + window_mib * MIB
        await stall_http(stack, eu)

        async def window_is_used(expected=expected):
            return await total(eu, received) >= expected

        await eventually(window_is_used, "the pool received a whole window")
        await until_buffers_are_full(mesh)
        for check_bystander in bystanders:
            await check_bystander()
    assert await total(eu, listener_updates) == updates_before
    assert await ingress_window(mesh, pki) == MIB // 2


def used_bytes(site):
    """Return what a container's limit counts: the Envoy's peak resident memory, and its sockets' buffers."""
    peak_kib = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{site.envoy.pid}/status").read_text())[1]
    sockets = subprocess.run(["ss", "-HOtmnp"], check=True, capture_output=True, text=True).stdout
    buffers = re.findall(rf"pid={site.envoy.pid},.*skmem:\(r(\d+),.*?,f(\d+),w(\d+)", sockets)
    assert buffers
    return int(peak_kib) * 1024 + sum(int(size) for sizes in buffers for size in sizes)


async def stall_small_reader(stack, site):
    """Request 100 MiB and read nothing. The small buffer spares this machine the readers' own memory."""
    loop, reader = asyncio.get_running_loop(), stack.enter_context(socket.socket())
    reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
    reader.setblocking(False)
    await loop.sock_connect(reader, (site.address, site.ports["egress"]))
    await loop.sock_sendall(
        reader, b"GET /bytes?n=%d HTTP/1.1\r\nhost: files.shop.global\r\n\r\n" % (100 * MIB)
    )
    assert await loop.sock_recv(reader, 12) == b"HTTP/1.1 200"


async def test_a_thousand_stalled_readers_at_the_largest_window_fit_the_charts_memory_limit(mesh, stack):
    limit = chart_memory_limit()
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    for site in mesh.sites.values():
        await site.envoy.kill()
        site.memory_limit_bytes = limit
        await site.start_envoy()
        await site.envoy.wait_listening("egress", "ingress", "public")
    mesh.sites["us"].backends["shop/files"][0].limit_send_buffers()
    await set_peer_window(mesh, 4)
    eu, check_bystander = mesh.sites["eu"], await open_bystander(mesh, stack)
    say = (await open_channel(stack, eu)).unary_unary("/echo.Echo/Say")
    for readers in range(50, 1001, 50):
        await asyncio.gather(*(stall_small_reader(stack, eu) for _ in range(50)))
        await check_bystander()
        assert await say(b"", timeout=DEADLINE_S) == b"rpc"
        if readers % 200 == 0:
            await until_buffers_are_full(mesh)
            used = {name: used_bytes(site) for name, site in mesh.sites.items()}
            resets = sum(
                [await total(site, "reset_high_memory_stream.count$") for site in mesh.sites.values()]
            )
            print(f"\n{readers} readers, {resets} reset, MiB:", {name: used[name] >> 20 for name in used})
            assert max(used.values()) < limit
            assert readers > 200 or resets == 0
    assert resets > 0


def chart_memory_limit():
    values = yaml.safe_load(
        (Path(__file__).parents[3] / "deploy/helm/gtm-cluster-agent/values.yaml").read_text()
    )
    return int(values["gateway"]["resources"]["limits"]["memory"].removesuffix("Gi")) << 30


@pytest.mark.parametrize("cluster", ["eu", "us"], ids=["calling", "serving"])
async def test_stalled_downloads_with_large_windows_stay_within_the_memory_limit(mesh, stack, cluster):
    site = mesh.sites[cluster]
    await set_window(mesh, 8)
    await site.envoy.kill()
    site.memory_limit_bytes = 128 * MIB
    await site.start_envoy()
    await site.envoy.wait_listening("egress", "ingress", "public")
    await mesh.settle()
    check_bystander, pressures = await open_bystander(mesh, stack), []
    for _ in range(10):
        for _ in range(2):
            await stall_http(stack, mesh.sites["eu"])
        await until_buffers_are_full(mesh)
        pressures.append(await total(site, "fixed_heap.pressure$"))
        await check_bystander()
    print(f"\nheap of {cluster} in percent of the limit: {pressures}")
    assert await total(site, "reset_high_memory_stream.count$") > 0
    assert max(pressures) < 90
