# SPDX-License-Identifier: Apache-2.0
"""Queries with a PROXY header are handled by the client's address, and only from trusted load balancers."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator
from ipaddress import ip_address
from pathlib import Path

import dns.flags
import dns.message
import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from gtm.dns.config import ProxyProtocolOptions, ServerOptions, TcpLimits
from gtm.dns.protocol.message import MalformedMessageError
from gtm.dns.protocol.proxy_protocol import read_proxy_header
from gtm.dns.responder.response_rate_limit import ResponseRateLimits
from gtm.dns.supervisor.standalone import WorkerPool
from tests.support.dns import addresses, table
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

EAST, WEST = {"203.0.113.1", "203.0.113.2", "203.0.113.11"}, {"203.0.113.11"}


def header(client: str, *, command: int = 0x21) -> bytes:
    """Return a PROXY v2 header in the form that dnsdist sends."""
    address = ip_address(client).packed
    family = 0x12 if len(address) == 4 else 0x22
    body = address + address + struct.pack("!HH", 12345, 53)
    return b"\r\n\r\n\0\r\nQUIT\n" + struct.pack("!BBH", command, family, len(body)) + body


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[int]:
    """Start a worker that trusts PROXY headers from 127.0.0.1, and yield its port."""
    found = free_port()
    proxied = ProxyProtocolOptions(listen=(("127.0.0.1", found),), trusted=("127.0.0.1/32",))
    plain, registry = [("127.0.0.1", free_port())], CollectorRegistry()
    options = ServerOptions(
        proxied=proxied,
        tcp=TcpLimits(per_client=2),
        rates=ResponseRateLimits(nodata_per_s=1, slip=1, window_s=1),
    )
    async with WorkerPool(plain, 1, tmp_path / "state", registry, options=options) as pool:
        await pool.publish(table())
        yield found


def udp(port: int, data: bytes, source: str = "127.0.0.1") -> dns.message.Message:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.bind((source, 0))
        client.settimeout(45 if source == "127.0.0.1" else 1)
        client.sendto(data, ("127.0.0.1", port))
        return dns.message.from_wire(client.recv(4096))


def tcp(port: int, data: bytes) -> dns.message.Message:
    with socket.create_connection(("127.0.0.1", port), timeout=45) as client:
        for octet in data[:20]:
            client.sendall(bytes((octet,)))
        client.sendall(data[20:])
        reply = client.makefile("rb")
        return dns.message.from_wire(reply.read(int.from_bytes(reply.read(2), "big")))


async def test_the_client_address_in_the_proxy_header_picks_the_locality(port: int) -> None:
    query = dns.message.make_query("web.shop.example.com", "A")
    for client, wanted in (("10.1.1.1", EAST), ("10.64.0.1", WEST), ("2001:db8:e::1", EAST)):
        found: set[str] = set()
        for _ in range(20):
            found |= set(addresses(await asyncio.to_thread(udp, port, header(client) + query.to_wire())))
            wire = header(client) + query.to_wire(prepend_length=True)
            found |= set(addresses(await asyncio.to_thread(tcp, port, wire)))
        assert found == wanted


async def test_the_proxy_listener_answers_only_trusted_sources(port: int) -> None:
    wire = dns.message.make_query("www.example.com", "A").to_wire()
    with pytest.raises(TimeoutError):
        await asyncio.to_thread(udp, port, header("10.1.1.1") + wire, "127.0.0.2")
    own = await asyncio.to_thread(udp, port, header("10.1.1.1", command=0x20) + wire)
    assert own.answer, "the balancer's own health check"


async def test_rate_limits_apply_to_the_client_instead_of_the_load_balancer(port: int) -> None:
    query = dns.message.make_query("www.example.com", "AAAA")

    def truncated(client: str) -> bool:
        return bool(udp(port, header(client) + query.to_wire()).flags & dns.flags.TC)

    assert any([await asyncio.to_thread(truncated, "10.1.1.1") for _ in range(20)])
    assert not await asyncio.to_thread(truncated, "10.2.2.2")


@pytest.mark.parametrize("prefix", ["", "::ffff:"])
async def test_connection_limits_apply_to_the_client_instead_of_the_load_balancer(
    port: int, prefix: str
) -> None:
    wire = dns.message.make_query("www.example.com", "A").to_wire(prepend_length=True)

    def served(clients: list[str]) -> list[bool]:
        open_ones = [socket.create_connection(("127.0.0.1", port), timeout=45) for _ in clients]
        found = []
        for one, client in zip(open_ones, clients, strict=True):
            one.sendall(header(client) + wire)
            try:
                found.append(bool(one.recv(4096)))
            except ConnectionResetError:
                found.append(False)
        for one in open_ones:
            one.close()
        return found

    clients = [f"{prefix}10.1.1.{host}" for host in (1, 2, 3, 1)] + ["10.1.1.1"]
    assert await asyncio.to_thread(served, clients) == [True, True, True, True, False]


@given(st.binary(max_size=60), st.booleans())
def test_parsing_a_random_proxy_header_raises_only_malformed_message_error(
    data: bytes, begun: object
) -> None:
    octets = header("10.1.1.1")[:14] + data if begun else data
    try:
        found = read_proxy_header(octets, "192.0.2.1")
    except MalformedMessageError:
        return
    assert found is None or (ip_address(found[0]) and found[1] <= len(octets))
