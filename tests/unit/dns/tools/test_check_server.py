# SPDX-License-Identifier: Apache-2.0
"""`gtm dns check` tells a zone that changes between two queries from another server behind the TCP port."""

import asyncio
from contextlib import closing
from itertools import chain, count, repeat

import dns.flags
import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from gtm.dns.tools.check_server import check_server
from tests.support.ports import free_port


def response(wire, serials, primary="ns1.e.test."):
    reply = dns.message.make_response(dns.message.from_wire(wire))
    reply.flags |= dns.flags.AA
    if reply.question[0].rdtype == dns.rdatatype.SOA:
        soa = f"{primary} admin.e.test. {next(serials)} 7200 600 604800 30"
        reply.answer.append(dns.rrset.from_text("e.test.", 60, "IN", "SOA", soa))
    return reply.to_wire()


async def finds_a_difference(udp_serials, tcp_serials, tcp_primary="ns1.e.test."):
    class OverUdp(asyncio.DatagramProtocol):
        def datagram_received(self, data, addr):
            udp.sendto(response(data, udp_serials), addr)

    async def over_tcp(reader, writer):
        query = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
        wire = response(query, tcp_serials, tcp_primary)
        writer.write(len(wire).to_bytes(2) + wire)
        writer.close()

    address = "127.0.0.1", free_port()
    udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(OverUdp, address)
    with closing(udp):
        async with await asyncio.start_server(over_tcp, *address):
            findings = (await check_server(address, "e.test", timeout_s=60)).findings
    assert all(finding.level != "fault" for finding in findings), findings
    return any("TCP and UDP give different SOA records" in finding.message for finding in findings)


def changing(*serials):
    return chain(serials, repeat(serials[-1]))


@pytest.mark.parametrize(
    ("udp", "tcp"),
    [((7, 8), (8,)), ((7, 7, 8), (8,)), ((8,), (7, 8))],
    ids=["between-the-queries", "udp-worker-is-late", "tcp-worker-is-late"],
)
async def test_a_serial_that_changes_during_the_check_is_no_difference(udp, tcp):
    assert not await finds_a_difference(changing(*udp), changing(*tcp))


@pytest.mark.parametrize("first", [7, 2**32 - 1])
async def test_a_serial_that_changes_with_every_query_is_no_difference(first):
    serials = (serial % 2**32 for serial in count(first))
    assert not await finds_a_difference(serials, serials)


async def test_another_server_behind_the_tcp_port_is_found():
    assert await finds_a_difference(repeat(7), repeat(8))
    assert await finds_a_difference(count(7), repeat(6))
    assert await finds_a_difference(changing(7, 9), repeat(8), "other.e.test.")
