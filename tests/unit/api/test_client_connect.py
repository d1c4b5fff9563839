# SPDX-License-Identifier: Apache-2.0
"""The API client and a manager that is slow to finish the TLS handshake, or responds with 503."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gtm.api.client import ApiClient, ApiUnreachable, _describe_connection_error
from gtm.identity.mtls.ssl_context import server_ssl_context
from gtm.model.errors import StoreUnavailable
from tests.support.pki import make_pki
from tests.support.ports import free_port


@pytest.fixture
def pki(tmp_path):
    return make_pki(tmp_path, [])


@asynccontextmanager
async def manager(pki, *, silent_connections):
    """Yields an address and the requests it received. The first connections get no handshake."""
    connections, requests = [], []
    context = server_ssl_context(pki.manager("m1"))

    async def handle(reader, writer):
        with suppress(OSError, asyncio.IncompleteReadError):
            await writer.start_tls(context)
            requests.append(await reader.readuntil(b"{}"))
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}")

    def accept(reader, writer):
        writer.transport.pause_reading()
        connections.append(writer)
        return handle(reader, writer) if len(connections) > silent_connections else None

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", requests
    finally:
        server.close()
        for writer in connections:
            writer.transport.abort()


async def test_a_change_reaches_a_busy_manager_exactly_once(pki):
    async with (
        manager(pki, silent_connections=1) as (address, requests),
        ApiClient([address], pki.operator().directory) as client,
    ):
        client.connect_s = 0.05
        assert await client.delete("documents", {}) == {}
    assert len(requests) == 1


async def test_later_requests_skip_a_manager_that_did_not_respond(pki):
    async with (
        manager(pki, silent_connections=1) as (first, requests),
        manager(pki, silent_connections=0) as (second, _),
        ApiClient([first, second], pki.operator().directory) as client,
    ):
        for _ in range(2):
            await client.delete("documents", {})
    assert not requests


async def test_a_manager_that_stays_silent_is_reported_once(pki):
    async with (
        manager(pki, silent_connections=2) as (address, _),
        ApiClient([address], pki.operator().directory) as client,
    ):
        client.connect_s = client.busy_connect_s = 0.05
        with pytest.raises(ApiUnreachable, match="the request was not sent") as raised:
            await client.delete("documents", {})
    assert str(raised.value).count(address) == 1


@pytest.mark.parametrize(
    ("body", "headers", "is_repeated"),
    [(None, {}, True), ({"dry_run": True}, {}, True), ({}, {"Retry-After": "1"}, True), ({}, {}, False)],
)
async def test_the_next_manager_gets_a_request_after_a_503_only_if_nothing_changed(
    body, headers, is_repeated
):
    async def unavailable(_request):
        return web.json_response({"error": {"faults": ["etcd is unreachable"]}}, status=503, headers=headers)

    async def healthy(_request):
        return web.json_response("done")

    async def send(*servers):
        async with ApiClient([f"127.0.0.1:{server.port}" for server in servers], None) as client:
            try:
                return await (client.get("audit") if body is None else client.post("overrides", body))
            except StoreUnavailable as error:
                return str(error)

    async with RawTestServer(unavailable) as first, RawTestServer(healthy) as second:
        assert await send(first, second) == ("done" if is_repeated else "etcd is unreachable")
        assert await send(first, first) == "etcd is unreachable"


def test_an_error_without_a_message_is_described_by_its_type() -> None:
    assert _describe_connection_error(ConnectionResetError()) == "ConnectionResetError"


@pytest.mark.parametrize(
    ("has_identity", "advice"), [(True, "start a manager"), (False, "`gtm up` is running")]
)
async def test_a_failed_connection_names_the_next_step(pki, has_identity, advice):
    address = f"127.0.0.1:{free_port()}"
    async with ApiClient([address], pki.operator().directory if has_identity else None) as client:
        for request in (client.get("status"), anext(client.events())):
            with pytest.raises(ApiUnreachable, match=f"{address}: Connection refused.*{advice}"):
                await request


async def test_a_manager_with_a_foreign_certificate_is_not_reported_as_down(pki, tmp_path):
    stranger = make_pki(tmp_path / "other", []).operator().directory
    async with manager(pki, silent_connections=0) as (address, _), ApiClient([address], stranger) as client:
        with pytest.raises(ApiUnreachable, match=r"check the address and the trust bundle$"):
            await client.get("status")
