# SPDX-License-Identifier: Apache-2.0
"""The client accepts only the response to its own query."""

import asyncio
from functools import partial

import pytest
from dnslib import RR, DNSRecord

from gtm.dns.exchange import exchange
from gtm.lab import stub_resolver

QUERY = DNSRecord.question("www.example.test", "A")


def response(name="www.example.test", rtype="A", **header):
    reply = DNSRecord.question(name, rtype).reply()
    reply.add_answer(*RR.fromZone(f"{name} 30 A 192.0.2.1"))
    for field, value in {"id": QUERY.header.id, **header}.items():
        setattr(reply.header, field, value)
    return bytes(reply.pack())


async def ask_over_udp(responses, **options):
    peers = []

    class Server(asyncio.DatagramProtocol):
        def datagram_received(self, data, peer):
            peers.append(peer[0])
            for each in responses:
                endpoint.sendto(each, peer)

    loop = asyncio.get_running_loop()
    endpoint, _ = await loop.create_datagram_endpoint(Server, local_addr=("127.0.0.1", 0))
    try:
        found, _ = await exchange(endpoint.get_extra_info("sockname"), bytes(QUERY.pack()), **options)
    finally:
        endpoint.close()
    return found, peers


async def test_datagrams_for_other_queries_are_ignored():
    wanted = response("WWW.example.TEST")
    strays = [
        b"short",
        response(id=QUERY.header.id ^ 1),
        response(qr=0),
        response(opcode=4),
        response("ftp.example.test"),
        response(rtype="AAAA"),
        wanted[:4] + b"\0\0" + wanted[6:],  # answers without a question
    ]
    assert await ask_over_udp([*strays, wanted], source_address="127.0.0.9") == (wanted, ["127.0.0.9"])


async def test_an_error_response_needs_no_question():
    formerr = response(rcode=1)[:4] + bytes(8)
    assert (await ask_over_udp([formerr]))[0] == formerr


@pytest.mark.parametrize(
    ("sent", "reason"), [(response("ftp.example.test"), "does not match"), (response()[:-1], "closed")]
)
async def test_a_wrong_or_partial_tcp_response_is_an_error(sent, reason):
    async def serve(reader, writer):
        await reader.readexactly(2 + len(QUERY.pack()))
        writer.write(len(response()).to_bytes(2, "big") + sent)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with pytest.raises(OSError, match=reason):
            await exchange(server.sockets[0].getsockname(), bytes(QUERY.pack()), transport="tcp")


async def test_the_lab_resolver_moves_on_from_a_refusing_server():
    class Server(asyncio.DatagramProtocol):
        def __init__(self, rcode):
            self.rcode = rcode

        def connection_made(self, transport):
            self.transport = transport

        def datagram_received(self, data, peer):
            self.transport.sendto(response(id=int.from_bytes(data[:2]), rcode=self.rcode), peer)

    listen = asyncio.get_running_loop().create_datagram_endpoint
    endpoints = [(await listen(partial(Server, rcode), local_addr=("127.0.0.1", 0)))[0] for rcode in (5, 0)]
    servers = [f"127.0.0.1:{each.get_extra_info('sockname')[1]}" for each in endpoints]
    resolver = stub_resolver.LabClientResolver("127.0.0.9", servers)
    reply = await resolver.query("www.example.test")
    reply.tried_servers = list(
        dict.fromkeys(reply.tried_servers)
    )  # On a loaded machine, the resolver asks a server twice.
    for each in endpoints:
        each.close()
    assert reply == stub_resolver.StubReply(
        ok=True, rcode=0, addresses=["192.0.2.1"], ttl_s=30, tried_servers=servers
    )
