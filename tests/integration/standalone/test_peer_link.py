# SPDX-License-Identifier: Apache-2.0
"""The link between `gtm up` nodes, over real sockets."""

import asyncio
import secrets
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, closing

import aiohttp
import pytest

from gtm.manager.settings import PeerSettings
from gtm.model.errors import ConfigError, GuardRefused
from gtm.settings.address import ListenAddress
from gtm.standalone.listeners import Listeners
from gtm.standalone.peers._listener import MAX_HANDSHAKES
from gtm.standalone.peers._tls import read_secret, tls_contexts
from gtm.standalone.peers.link import Empty, PeerLink
from tests.support.ports import free_port
from tests.support.stream_server import StreamServer

pytestmark = pytest.mark.integration
SECRET = secrets.token_hex(32)


class Node:
    """Offers the call `name`, and counts its uses."""

    def __init__(self, tmp_path, name, port, nodes, secret=SECRET):
        path = tmp_path / name
        path.write_text(secret, newline="")
        settings = PeerSettings(nodes=nodes, secret_file=path, listen=f"127.0.0.1:{port}")
        self.link, self.calls = PeerLink(settings, (), name), 0
        self.link.offer("name", Empty, self._name)

    @asynccontextmanager
    async def serving(self):
        with closing(Listeners()) as listeners:
            self.link.bind(listeners)
            async with self.link.serving(listeners):
                yield

    async def _name(self, _request):
        self.calls += 1
        return self.link.name

    async def ask(self, call="name", timeout_s=60):
        return await self.link.call(call, Empty(), str, timeout_s=timeout_s)


def pair(tmp_path, second_secret=SECRET, host="127.0.0.1"):
    ports = free_port(), free_port()
    nodes = [f"{host}:{port}" for port in ports]
    return Node(tmp_path, "a", ports[0], nodes), Node(tmp_path, "b", ports[1], nodes, second_secret)


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_list_that_includes_the_node_itself_calls_only_the_other(tmp_path, host):
    a, b = pair(tmp_path, f"{SECRET}\r\n", host)
    async with a.serving(), b.serving():
        assert [(reply.name, reply.value, reply.error) for reply in await a.ask()] == [("b", "b", "")]
    assert (a.calls, b.calls, len(a.link.addresses)) == (0, 1, 1)


async def test_a_node_that_cannot_reach_its_own_listed_address_learns_it_from_a_peer(tmp_path):
    a_port, b_port = free_port(), free_port()
    public = f"127.0.0.1:{free_port()}"
    a = Node(tmp_path, "a", a_port, [public, f"127.0.0.1:{b_port}"])
    b = Node(tmp_path, "b", b_port, [public])

    async def translate(reader, writer):
        async def copy(source, sink):
            while data := await source.read(65536):
                sink.write(data)
            sink.close()

        inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", a_port)
        with closing(inner_writer):
            await asyncio.gather(copy(reader, inner_writer), copy(inner_reader, writer))

    async with a.serving(), b.serving():
        async with StreamServer(translate, *ListenAddress(public).pair):
            await b.ask()
        assert [reply.value for reply in await a.ask()] == ["b"]


async def test_with_another_secret_neither_node_is_called(tmp_path):
    a, b = pair(tmp_path, secrets.token_hex(32))
    async with a.serving(), b.serving():
        for reply in (*await a.ask(), *await b.ask()):
            assert "has another secret" in reply.error
    assert (a.calls, b.calls) == (0, 0)


@pytest.mark.parametrize("has_certificate", [False, True])
async def test_a_client_without_the_secret_gets_no_response(tmp_path, has_certificate):
    a, b = pair(tmp_path)
    context = tls_contexts(b"another")[1] if has_certificate else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    async with b.serving(), aiohttp.ClientSession() as session:
        with pytest.raises(aiohttp.ClientError):
            await session.post(f"https://{a.link.addresses[0]}/v1/name", data=b"{}", ssl=context)
    assert b.calls == 0


@pytest.mark.parametrize("secret", ["", "hunter2\n", "a" * 64, "password1234" * 4])
def test_a_weak_secret_is_rejected_with_the_command_for_a_strong_one(tmp_path, secret):
    with pytest.raises(ConfigError, match=r"too weak.*openssl rand"):
        pair(tmp_path, secret)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_secret_saved_on_windows_is_the_same_secret(tmp_path, encoding):
    text = f"{SECRET}\n{SECRET[::-1]}"
    (tmp_path / "secret").write_text(f"{text}\n", encoding, newline="\r\n")
    assert read_secret(tmp_path / "secret") == text.encode()


def test_a_secret_that_is_not_text_is_used_as_it_is(tmp_path):
    (tmp_path / "secret").write_bytes(binary := bytes(range(128, 192)))
    assert read_secret(tmp_path / "secret") == binary


async def test_each_failure_names_its_cause(tmp_path):
    a, b = pair(tmp_path)

    async def reject(_request):
        raise GuardRefused("overrides are locked")

    b.link.offer("reject", Empty, reject)
    assert "refused the connection" in (await a.ask())[0].error
    async with b.serving():
        assert "upgrade both nodes" in (await a.ask("newer"))[0].error
        (reply,) = await a.ask("reject")
        assert (reply.error, reply.is_rejection) == ("rejected it: overrides are locked", True)


async def test_idle_connections_are_bounded_and_keep_no_peer_out(tmp_path):
    a, b = pair(tmp_path)
    async with b.serving(), AsyncExitStack() as stack:
        readers = []
        for _ in range(MAX_HANDSHAKES + 1):
            reader, writer = await asyncio.open_connection(*a.link.addresses[0].split(":"))
            stack.callback(writer.close)
            readers.append(reader)
        assert await readers[0].read() == b""
        assert not readers[-1].at_eof()
        assert (await a.ask())[0].value == "b"


def test_a_node_without_a_port_gets_the_default(tmp_path):
    nodes = ["192.0.2.7", "2001:db8::7", "[2001:db8::8]", "ns2.example.com", "192.0.2.8:1"]
    assert [node.port for node in PeerSettings(nodes=nodes, secret_file=tmp_path).nodes] == [5379] * 4 + [1]
