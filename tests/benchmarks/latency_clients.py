# SPDX-License-Identifier: Apache-2.0
"""The DNS and HTTP clients of tests.benchmarks.latency, which ask where a service is routed."""

import asyncio
import socket
import sys

from dnslib import DNSRecord

from gtm.lab.lab import Lab
from gtm.lab.topology import DNS_ORIGIN

LOST_S = 0.25


class Resolver:
    """Asks one DNS node over UDP; whether an answer names one of the cluster's gateways."""

    def __init__(self, lab: Lab, node: str) -> None:
        host, _, port = node.rpartition(":")
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.setblocking(False)
        self._socket.connect((host, int(port)))
        self.lost = 0
        self._asked = 0
        self._questions: dict[str, bytes] = {}
        self._addresses = {
            cluster.name: [socket.inet_aton(gateway.address) for gateway in cluster.gateways]
            for cluster in lab.topology.clusters
        }

    async def ask(self, name: str, cluster: str) -> bool:
        loop = asyncio.get_running_loop()
        question = self._question(name)
        try:
            async with asyncio.timeout(LOST_S):
                await loop.sock_sendall(self._socket, question)
                answer = b""
                while answer[:2] != question[:2]:
                    answer = await loop.sock_recv(self._socket, 4096)
        except OSError:  # a time-out or a refusal: somebody replaces the worker just now
            self.lost += 1
            return False
        return any(address in answer for address in self._addresses[cluster])

    def _question(self, name: str) -> bytes:
        """Made once but for its id: who measures takes no processor from what is measured."""
        if name not in self._questions:
            self._questions[name] = bytes(DNSRecord.question(f"{name}.{DNS_ORIGIN}", "A").pack()[2:])
        self._asked = (self._asked + 1) % (1 << 16)
        return self._asked.to_bytes(2, "big") + self._questions[name]

    def close(self) -> None:
        self._socket.close()


class Caller:
    """A caller in ap: one kept connection to its egress gateway; which cluster answered."""

    def __init__(self, lab: Lab) -> None:
        gateway = lab.topology.cluster("ap").gateways[0]
        self._place = (gateway.address, gateway.egress_port)
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self.failed = 0

    async def ask(self, name: str, cluster: str) -> bool:
        if self._streams is None:
            self._streams = await asyncio.open_connection(*self._place)
        reader, writer = self._streams
        writer.write(f"GET / HTTP/1.1\r\nHost: {name}.shop.global\r\n\r\n".encode())
        head = (await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 5.0)).lower()
        headers = dict(line.split(b": ", 1) for line in head.split(b"\r\n")[1:] if line)
        await reader.readexactly(int(headers[b"content-length"]))
        self.failed += b" 200 " not in head.partition(b"\r\n")[0] + b" "
        if headers.get(b"connection") == b"close":
            print("  the gateway asked the caller to reconnect", file=sys.stderr)
            self.close()
            self._streams = None
        return headers.get(b"x-gtm-cluster") == cluster.encode()

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
