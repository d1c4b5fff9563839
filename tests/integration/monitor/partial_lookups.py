# SPDX-License-Identifier: Apache-2.0
"""Runs in its own network namespace: serves DNS, resolves the names in its arguments, and prints the results.

A name such as `servfail.empty.test` gives the response to A queries, and then the response to AAAA queries.
"""

import asyncio
import fcntl
import json
import socket
import struct
import sys

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

from gtm.monitor.checks.resolver import Resolver

KNOWN = ("192.0.2.1", "2001:db8::1")
CURRENT = ("192.0.2.2", "2001:db8::2")
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


class NameServer(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, client):
        query = dns.message.from_wire(data)
        question, response = query.question[0], dns.message.make_response(query, recursion_available=True)
        index = int(question.rdtype == dns.rdatatype.AAAA)
        behavior = question.name.labels[index].decode()
        if behavior == "ok":
            response.answer.append(
                dns.rrset.from_text(question.name, 0, "IN", question.rdtype, CURRENT[index])
            )
        elif behavior != "empty":
            response.set_rcode(dns.rcode.from_text(behavior))
        self.transport.sendto(response.to_wire(), client)


async def first_resolution(name):
    resolutions = asyncio.Queue()
    watch = asyncio.create_task(Resolver().watch(name, resolutions.put_nowait, KNOWN))
    while "timed out" in (resolution := await resolutions.get()).error:
        pass
    watch.cancel()
    return resolution


async def main(names):
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    await asyncio.get_running_loop().create_datagram_endpoint(NameServer, ("127.0.0.1", 53))
    json.dump(await asyncio.gather(*map(first_resolution, names)), sys.stdout)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))
