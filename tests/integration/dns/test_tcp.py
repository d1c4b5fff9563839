# SPDX-License-Identifier: Apache-2.0
"""DNS over TCP at a real worker (RFC 7766, 9210): framing, half-close, time-outs, limits, floods."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import dns.edns
import dns.message
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.config import ServerOptions, TcpLimits, WorkerOptions
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.worker import WorkerEventLoop
from tests.support.dns import table
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
SHORT = TcpLimits(connections=8, per_client=8, idle_s=1.0, query_s=0.5)


@asynccontextmanager
async def serving(
    folder: Path, limits: TcpLimits
) -> AsyncIterator[tuple[int, WorkerPool, CollectorRegistry]]:
    port, registry = free_port(), CollectorRegistry()
    listen = [("127.0.0.1", port), ("::1", port)]
    options = ServerOptions(tcp=limits)
    async with WorkerPool(listen, 1, folder, registry, options=options) as pool:
        await pool.publish(table())
        yield port, pool, registry


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[int]:
    async with serving(tmp_path, TcpLimits()) as (port, _, _):
        yield port


def framed(name: str, ident: int, rtype: str = "A", *options: dns.edns.Option) -> bytes:
    wire = dns.message.make_query(name, rtype, id=ident, options=list(options) or None).to_wire()
    return len(wire).to_bytes(2, "big") + wire


async def read_reply(reader: asyncio.StreamReader) -> dns.message.Message:
    length = int.from_bytes(await reader.readexactly(2), "big")
    return dns.message.from_wire(await reader.readexactly(length))


async def asks(streams: Streams, ident: int) -> None:
    """Send one query on an open connection, and assert that it is answered."""
    reader, writer = streams
    writer.write(framed("www.example.com", ident))
    assert (await read_reply(reader)).id == ident


async def ended(reader: asyncio.StreamReader) -> bytes:
    """Return the bytes received until the server closes the connection with FIN or RST."""
    with contextlib.suppress(ConnectionError):
        return await reader.read()
    return b""


async def test_pipelined_queries_are_all_answered_rfc7766_6_2_1_1(server: int) -> None:
    """RFC 7766 section 6.2.1.1: a client may send further queries before the first is answered."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server)
    writer.write(b"".join(framed("big.example.com", ident, "TXT") for ident in range(1, 401)))
    writer.write_eof()
    idents = [(await read_reply(reader)).id for _ in range(400)]
    assert sorted(idents) == list(range(1, 401))
    assert await reader.read() == b""
    writer.close()


async def test_a_query_sent_byte_by_byte_is_answered_rfc7766_8(server: int) -> None:
    """RFC 7766 section 8: length and message may come in pieces."""
    reader, writer = await asyncio.open_connection("::1", server)
    for octet in framed("www.example.com", 5):
        writer.write(bytes((octet,)))
        await writer.drain()
    assert (await read_reply(reader)).id == 5
    writer.close()


async def test_length_and_message_come_in_one_segment_rfc7766_8(server: int) -> None:
    """RFC 7766 section 8: the length and the message in one write."""
    loop = asyncio.get_running_loop()
    with socket.socket() as sock:
        sock.setblocking(False)
        await loop.sock_connect(sock, ("127.0.0.1", server))
        await loop.sock_sendall(sock, framed("www.example.com", 5))
        data = await loop.sock_recv(sock, 65535)
        assert len(data) == 2 + int.from_bytes(data[:2], "big")


async def test_half_closed_clients_get_their_answers_rfc7766_6_2_4(server: int) -> None:
    """RFC 7766 section 6.2.4: queries sent before the half-close are answered."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server)
    writer.write(framed("www.example.com", 5) + framed("www.example.com", 6)[:9])
    writer.write_eof()
    assert (await read_reply(reader)).id == 5
    assert await reader.read() == b""
    writer.close()


async def test_a_connection_serves_many_sequential_queries_rfc7766_6_2_1(server: int) -> None:
    """RFC 7766 section 6.2.1: clients reuse connections."""
    streams = await asyncio.open_connection("127.0.0.1", server)
    for ident in range(1, 300):
        await asks(streams, ident)
    streams[1].close()


async def test_a_slow_reader_does_not_block_other_clients(server: int) -> None:
    _, slow = await asyncio.open_connection("127.0.0.1", server)
    slow.write(b"".join(framed("big.example.com", ident, "TXT") for ident in range(1, 5001)))
    streams = await asyncio.open_connection("127.0.0.1", server)
    await asks(streams, 9)
    slow.close()
    streams[1].close()


async def test_a_client_that_reads_late_gets_every_response_in_order(server: int) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", server, limit=1024)
    queries = b"".join(framed("big.example.com", ident, "TXT") for ident in range(1, 2001))
    sending = asyncio.create_task(_send(writer, queries))
    other = await asyncio.open_connection("127.0.0.1", server)
    await asks(other, 1)
    idents = [(await read_reply(reader)).id for _ in range(2000)]
    assert idents == list(range(1, 2001))
    await sending
    writer.close()
    other[1].close()


async def _send(writer: asyncio.StreamWriter, data: bytes) -> None:
    writer.write(data)
    await writer.drain()


@pytest.mark.parametrize(
    "garbage", [b"\0\3abc", b"\0\0", framed("www.example.com", 1)[:4] + b"\x80" + bytes(100)]
)
async def test_a_malformed_frame_closes_the_connection(server: int, garbage: bytes) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", server)
    writer.write(garbage)
    assert await ended(reader) == b""
    writer.close()


async def test_tcp_connections_are_limited_per_client(server: int) -> None:
    held: list[Streams] = []
    for _ in range(TcpLimits().per_client):
        held.append(await asyncio.open_connection("127.0.0.1", server))
        await asks(held[-1], 1)
    reader, writer = await asyncio.open_connection("127.0.0.1", server)
    assert await ended(reader) == b""
    other = await asyncio.open_connection("::1", server)  # another client is served
    await asks(other, 2)
    for _, stream in [*held, other, (reader, writer)]:
        stream.close()


async def test_keepalive_advertises_the_idle_timeout_rfc7828(tmp_path: Path) -> None:
    """RFC 7828 section 3.3.2: the time-out in units of 100 ms."""
    async with serving(tmp_path, TcpLimits(idle_s=7.5)) as (port, _, _):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(framed("www.example.com", 5, "A", dns.edns.GenericOption("11", b"")))
        options = {int(option.otype): option.to_wire() for option in (await read_reply(reader)).options}
        assert options[11] == (75).to_bytes(2, "big")
        writer.close()


async def test_keepalive_is_zero_on_shutdown_rfc7828_3_2_2(tmp_path: Path) -> None:
    """RFC 7828 section 3.2.2: a timeout of 0 asks the client to close the connection.

    Queries that are pending when the worker shuts down are answered with that timeout. The test steps the
    worker's event loop itself, because a worker process could answer the query before it begins to stop.
    """
    address = ("127.0.0.1", free_port())
    worker = WorkerEventLoop(
        WorkerOptions(listen=(address,), state_dir=tmp_path, worker_index=0, is_saved_table_stale=False)
    )
    worker.open()
    reader, writer = await asyncio.open_connection(*address)
    query = framed("www.example.com", 5, "A", dns.edns.GenericOption("11", b""))

    def handle_next_event() -> None:
        (event,) = worker._poller.poll(60)
        worker._handle_event(*event)

    async def read_keepalive() -> list[bytes | None]:
        return [option.to_wire() for option in (await read_reply(reader)).options if int(option.otype) == 11]

    with contextlib.closing(writer):
        try:
            handle_next_event()  # accepts the connection
            writer.write(query)
            handle_next_event()
            assert await read_keepalive() == [(100).to_bytes(2, "big")]
            writer.write(query)
            assert worker._poller.poll(60), "the second query is pending"
        finally:
            worker.stop()
            worker.run()
        assert await read_keepalive() == [b"\0\0"]
        assert await reader.read() == b""


async def test_idle_connections_are_closed_rfc9210_4_2(tmp_path: Path) -> None:
    """RFC 9210 section 4.2: idle connections are closed after a time-out."""
    async with serving(tmp_path, SHORT) as (port, pool, registry):
        silent = await asyncio.open_connection("127.0.0.1", port)
        used = await asyncio.open_connection("127.0.0.1", port)
        began = time.monotonic()
        await asks(used, 1)
        assert await ended(silent[0]) == b""
        assert await ended(used[0]) == b""
        assert time.monotonic() - began >= SHORT.idle_s
        await pool.digests()
        assert registry.get_sample_value("gtm_dns_tcp_ended_total", {"reason": "idle"}) == 2
        silent[1].close()
        used[1].close()


async def test_an_active_connection_outlives_the_idle_timeout(tmp_path: Path) -> None:
    """RFC 7766 section 6.2.3: a connection is idle only while it has no query in progress."""
    async with serving(tmp_path, TcpLimits(idle_s=SHORT.idle_s)) as (port, _, _):
        # If this process stalls for a whole timeout, the server is right to close the connection.
        while (silence_s := await silence_before_close(port)) is not None:
            assert silence_s >= SHORT.idle_s


async def silence_before_close(port: int) -> float | None:
    """Query for 2.5 idle timeouts. If the server closes first, return how long the client was silent."""
    began = answered_query_at = time.monotonic()
    streams = await asyncio.open_connection("127.0.0.1", port)
    try:
        while answered_query_at - began < 2.5 * SHORT.idle_s:
            sent_at = time.monotonic()
            await asks(streams, 1)
            answered_query_at = sent_at
            await asyncio.sleep(0.1)  # the client's own pace, below the timeout
    except asyncio.IncompleteReadError, ConnectionError:
        return time.monotonic() - answered_query_at
    finally:
        streams[1].close()
    return None


async def test_at_the_connection_limit_the_longest_idle_is_evicted_rfc9210_4_1(tmp_path: Path) -> None:
    """RFC 9210 section 4.1: there is a limit, and a new client has precedence over an idle one."""
    limits = TcpLimits(connections=8, per_client=100, idle_s=30)
    async with serving(tmp_path, limits) as (port, _, _):
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(8)]
        for ident, streams in enumerate(held):
            await asks(streams, ident)
        await asks(held[0], 99)  # so the second is the longest idle now
        newcomer = await asyncio.open_connection("127.0.0.1", port)
        await asks(newcomer, 100)
        assert await ended(held[1][0]) == b""
        await asks(held[0], 101)
        for _, writer in [*held, newcomer]:
            writer.close()


async def test_a_slowloris_connection_is_closed_at_the_query_deadline(tmp_path: Path) -> None:
    """A query has one deadline to arrive in full. Sending a byte now and then does not extend it."""
    async with serving(tmp_path, TcpLimits(idle_s=600, query_s=0.5)) as (port, pool, registry):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        gone = asyncio.create_task(ended(reader))
        writer.write((500).to_bytes(2, "big"))
        for _ in range(499):
            if (await asyncio.wait((gone,), timeout=0.1))[0]:
                break
            writer.write(b"\0")
        assert gone.done(), "the server closes while bytes still arrive"
        assert await gone == b""
        await pool.digests()
        assert registry.get_sample_value("gtm_dns_tcp_ended_total", {"reason": "slow"}) == 1
        writer.close()


async def test_a_flood_of_idle_connections_does_not_lock_out_new_clients(tmp_path: Path) -> None:
    """The flooding connections never send a query. New connections evict them."""
    limits = TcpLimits(connections=32, per_client=1000, idle_s=30)
    async with serving(tmp_path, limits) as (port, pool, registry):
        flood = [await asyncio.open_connection("127.0.0.1", port) for _ in range(200)]
        for ident in range(20):
            streams = await asyncio.open_connection("127.0.0.1", port)
            await asks(streams, ident)
            streams[1].close()

        async def bounded() -> bool:
            await pool.digests()
            held = registry.get_sample_value("gtm_dns_tcp_connections") or 0
            return 0 < held <= 32

        await until_answered(bounded)
        assert (registry.get_sample_value("gtm_dns_tcp_ended_total", {"reason": "made-room"}) or 0) >= 168
        for _, writer in flood:
            writer.close()


async def test_reset_connections_are_not_leaked(tmp_path: Path) -> None:
    async with serving(tmp_path, TcpLimits(idle_s=60)) as (port, pool, registry):
        loop = asyncio.get_running_loop()
        for _ in range(100):
            sock = socket.socket()
            sock.setblocking(False)
            await loop.sock_connect(sock, ("127.0.0.1", port))
            await loop.sock_sendall(sock, framed("www.example.com", 1)[:7])
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            sock.close()

        async def none_left() -> bool:
            await pool.digests()
            accepted = registry.get_sample_value("gtm_dns_tcp_accepted_total")
            return accepted == 100 and registry.get_sample_value("gtm_dns_tcp_connections") == 0

        await until_answered(none_left)
