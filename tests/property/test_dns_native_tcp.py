# SPDX-License-Identifier: Apache-2.0
"""A TCP connection gets the same bytes with and without the compiled loop, however its input is split."""

import contextlib
import random
import select
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from ipaddress import ip_address

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.dns.answer import ResponderSettings
from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.cache.response_cache import ResponseCache
from gtm.dns.config import TcpLimits
from gtm.dns.native.loop import CompiledLoop, CompiledRateLimiter
from gtm.dns.native.tcp import CompiledTcp
from gtm.dns.protocol.proxy_protocol import TrustedProxies
from gtm.dns.responder.response_rate_limit import ResponseRateLimits
from gtm.dns.transport.tcp import CloseReason, TcpConnections
from tests.property.test_dns_native import HOSTS, SECRETS, TABLES, Pair, some_query
from tests.property.test_dns_native_rate_limit import query_for
from tests.support.effort import tries

STATIC = query_for("one")
BALANCERS = TrustedProxies(("127.0.0.0/8",))


class Server:
    """The TCP part of a worker's event loop, run one step at a time. `python` counts Python's answers."""

    def __init__(
        self, stack: contextlib.ExitStack, hot: ResponseCache, loop: CompiledLoop | None, limits: TcpLimits
    ) -> None:
        self._stack, self.hot, self.loop, self.python = stack, hot, loop, 0
        self.poller = stack.enter_context(select.epoll())
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        self.listener.setblocking(False)
        self.tcp = TcpConnections(self.poller, self._answer, limits, CompiledTcp(loop) if loop else None)
        stack.callback(self.tcp.finish, 0)
        # A descriptor that is always ready makes the compiled loop return after one round.
        self.poller.register(stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)), select.EPOLLOUT)

    def _answer(self, query: bytes, host: str) -> bytes | Iterator[bytes] | None:
        self.python += 1
        return iter((b"first", b"second")) if query == b"transfer" else self.hot.answer(query, host, "tcp")

    def connect(self, host: str = "") -> socket.socket:
        """Open a connection. With `host`, it starts with a PROXY header for that client."""
        client = self._stack.enter_context(socket.socket())
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1000)
        client.connect(self.listener.getsockname())
        select.select([self.listener], [], [])
        self.tcp.accept(self.listener, time.monotonic(), None, BALANCERS if host else None)
        if host:
            packed = ip_address(host).packed
            head = struct.pack("!BBH", 0x21, 0x11 if len(packed) == 4 else 0x21, 2 * len(packed) + 4)
            client.sendall(b"\r\n\r\n\0\r\nQUIT\n" + head + packed * 2 + b"\0\1\0\1")
        client.setblocking(False)
        return client

    def step(self) -> None:
        ready = self.poller.poll(0)  # before C runs, so that Python cannot get to a new query first
        if self.loop is not None:
            self.loop.wait(self.poller.fileno())
            self.tcp.resume(time.monotonic())
        for fd, events in ready:
            self.tcp.handle(fd, events, time.monotonic())

    def exchange(self, client: socket.socket, chunks: Sequence[bytes]) -> bytes:
        """Send the chunks and half-close. Read only when sending stalls or is done, as a slow client does."""
        received = bytearray()
        for chunk in map(bytearray, chunks):
            while chunk:
                try:
                    del chunk[: client.send(chunk)]
                except BlockingIOError:
                    with contextlib.suppress(BlockingIOError):
                        received += client.recv(65536)
                self.step()
        client.shutdown(socket.SHUT_WR)
        while True:
            self.step()
            with contextlib.suppress(BlockingIOError):
                if not (data := client.recv(65536)):
                    return bytes(received)
                received += data

    def ask(self, client: socket.socket, query: bytes = STATIC) -> bytes:
        client.send(framed(query))
        while not select.select([client], [], [], 0)[0]:
            self.step()
        return client.recv(65536)


@contextlib.contextmanager
def servers(pair: Pair, connections: int = 512) -> Iterator[tuple[Server, Server]]:
    """Python alone, and Python behind the compiled loop."""
    limits = TcpLimits(connections=connections)
    with contextlib.ExitStack() as stack:
        yield Server(stack, pair.alone, None, limits), Server(stack, pair.behind, pair.loop, limits)


def framed(query: bytes) -> bytes:
    return len(query).to_bytes(2, "big") + query


@settings(max_examples=tries(20))
@given(st.integers(0, 1 << 32), st.sampled_from(TABLES), st.sampled_from(SECRETS), st.sampled_from(HOSTS))
def test_tcp_streams_and_counters_match_python(
    seed: int, table: AnswerTable, secrets: ResponderSettings, host: str
) -> None:
    chance = random.Random(seed)
    secrets = replace(secrets, cookies=None)  # on a socket, C dates cookies by the real clock
    pair = Pair(table, secrets, 1, chance.choice((2000, 1 << 24)))
    queries = [some_query(chance, host) for _ in range(40)]
    queries = [query for query in queries if len(query) >= 12 and not query[2] & 0x80]
    chunks = []
    for _ in range(100):
        data = b"".join(map(framed, chance.choices([*queries, b"transfer"], k=chance.choice((1, 1, 1, 4)))))
        cut = chance.randrange(len(data)) if chance.random() < 0.2 else 0
        chunks += [data[:cut], data[cut:]]
    with servers(pair) as (alone, behind):
        assert behind.exchange(behind.connect(host), chunks) == alone.exchange(alone.connect(host), chunks)
    for query in queries:  # UDP now gets the entries that TCP has cached
        pair.ask(query, host)
    pair.agree_on_counts()


@pytest.mark.parametrize("flags", [0, 0x8000], ids=["unsigned", "signed"])
@pytest.mark.parametrize("batch", [1, 20, 1200])
def test_a_slow_reader_gets_every_pipelined_response_in_order(flags: int, batch: int) -> None:
    frames = [
        framed(ident.to_bytes(2, "big") + query_for("thirds", 1, flags)[2:])
        for ident in range(300 * min(batch, 16))
    ]
    chunks = [b"".join(frames[at : at + batch]) for at in range(0, len(frames), batch)]
    with servers(Pair(TABLES[4], SECRETS[0], 0)) as (alone, behind):
        for stream in ([b"".join(frames[:20])], chunks):  # the first one fills the cache
            alone.python = behind.python = 0
            assert behind.exchange(behind.connect(), stream) == alone.exchange(alone.connect(), stream)
        assert behind.python < alone.python == len(frames)


def test_udp_limits_do_not_apply_to_compiled_tcp_answers() -> None:
    pair = Pair(TABLES[0], SECRETS[1], 0)  # strict cookies
    CompiledRateLimiter(pair.loop, ResponseRateLimits(all_per_s=1, slip=0))
    with servers(pair) as (_, server):
        client = server.connect()
        for _ in range(5):
            reply = server.ask(client, query_for("one", cookie=bytes(8)))[2:]
            assert reply[2:8] == b"\x84\0\0\1\0\1"
        assert server.python == 0


def test_compiled_answers_postpone_eviction_and_the_idle_timeout() -> None:
    with servers(Pair(TABLES[0], SECRETS[0], 0), connections=3) as (_, server):
        first, second, third = (server.connect() for _ in range(3))
        server.ask(third)
        idle_since = time.monotonic()
        server.ask(first)
        server.connect()
        assert server.ask(first)
        server.tcp.expire(idle_since + TcpLimits().idle_s)
        assert server.python == 0
        assert server.tcp.close_counts == {CloseReason.MADE_ROOM: 1, CloseReason.IDLE: 1}
        for closed in (second, third):
            closed.setblocking(True)
            assert closed.recv(1) == b""


def test_a_partial_query_after_a_compiled_answer_has_a_deadline() -> None:
    with servers(Pair(TABLES[0], SECRETS[0], 0)) as (_, server):
        client = server.connect()
        client.send(framed(STATIC) + b"\0")
        while not select.select([client], [], [], 0)[0]:
            server.step()
        server.tcp.expire(time.monotonic() + TcpLimits().query_s + 0.001)
        assert (server.python, server.tcp.close_counts) == (0, {CloseReason.SLOW: 1})


def test_a_reused_descriptor_cannot_skip_the_proxy_header() -> None:
    with servers(Pair(TABLES[0], SECRETS[0], 0)) as (_, server):
        assert server.ask(server.connect())
        with socket.create_connection(server.listener.getsockname()) as client:
            select.select([server.listener], [], [])
            server.tcp.finish(time.monotonic())  # frees the descriptor for the next connection
            server.tcp.accept(server.listener, time.monotonic(), None, BALANCERS)
            assert server.ask(client) == b""


def test_connections_that_need_python_do_not_starve_udp() -> None:
    pair = Pair(TABLES[0], SECRETS[0], 0)
    with servers(pair) as (_, server), socket.socket(type=socket.SOCK_DGRAM) as udp:
        clients = [server.connect() for _ in range(2)]
        for client in clients:
            client.send(framed(b"transfer"))
        udp.bind(("127.0.0.1", 0))
        udp.sendto(STATIC, udp.getsockname())
        select.select([udp], [], [])
        while len(server.poller.poll(0)) < 3:
            pass
        server.poller.register(udp, select.EPOLLIN)  # epoll now reports it after both connections
        pair.loop.watch([udp.fileno()])
        server.step()
        assert sum(count for _, count in pair.loop.counts()) == 1
        server.poller.unregister(udp)
        for client in clients:
            assert server.exchange(client, []) == framed(b"first") + framed(b"second")
