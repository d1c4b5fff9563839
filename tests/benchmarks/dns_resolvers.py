# SPDX-License-Identifier: Apache-2.0
"""A load like that of many resolvers, and its sender. dnsperf cannot vary the source address.

Every query has one of 100,000 source addresses, a name in mixed case, and a client cookie and a client subnet
of its own. The sequence repeats after 300,000 queries, which is more than a worker remembers.
"""

import mmap
import random
import select
import socket
import struct
import time
from itertools import accumulate

from gtm.dns.protocol.name import name_from_text
from gtm.dns.transport.udp_batch import MessageArray
from tests.benchmarks.dns_servers import NAMES

COUNT, SOURCES, IN_FLIGHT = 300_000, 100_000, 200
TYPE_WEIGHTS = {1: 60, 28: 22, 65: 10, 15: 3, 16: 3, 2: 1, 6: 1}
"""A, AAAA, HTTPS, MX, TXT, NS and SOA. Many names lack the type, and get NODATA."""
NAME_WEIGHTS = {"geo": 30, "www": 20, "static": 40, "nonexistent": 10}
_STATIC_POPULARITY = list(accumulate(1 / rank for rank in range(1, NAMES + 1)))
_SLOT_BYTES = 128
_IP_PKTINFO = 8


def resolver_query(chance: random.Random) -> bytes:
    (label,) = chance.choices(list(NAME_WEIGHTS), NAME_WEIGHTS.values())
    if label == "static":
        label = f"host{chance.choices(range(NAMES), cum_weights=_STATIC_POPULARITY)[0]:05}"
    elif label == "nonexistent":
        label = f"{chance.getrandbits(48):x}"
    name = "".join(char.upper() if chance.random() < 0.5 else char for char in f"{label}.bench.test.")
    if chance.random() < 0.8:
        subnet = struct.pack("!HBBB", 1, 24, 0, chance.choice((10, 10, 11, 81))) + chance.randbytes(2)
    else:
        subnet = struct.pack("!HBBH", 2, 56, 0, 0x2A02) + chance.randbytes(5)
    options = struct.pack("!HH", 8, len(subnet)) + subnet + struct.pack("!HH", 10, 8) + chance.randbytes(8)
    size, dnssec_ok = chance.choice((1232, 1232, 1400, 4096)), chance.random() < 0.8
    (qtype,) = chance.choices(list(TYPE_WEIGHTS), TYPE_WEIGHTS.values())
    return b"".join(
        (
            struct.pack("!6H", chance.getrandbits(16), chance.choice((0, 0x10)), 1, 0, 0, 1),
            name_from_text(name) + struct.pack("!HH", qtype, 1),
            struct.pack("!BHHIH", 0, 41, size, 0x8000 * dnssec_ok, len(options)) + options,
        )
    )


def resolver_queries(count: int = COUNT) -> list[tuple[bytes, bytes]]:
    """Return queries, each with its packed source address."""
    chance = random.Random(1)
    sources = [(0x7F000000 + host).to_bytes(4) for host in chance.sample(range(2, 2**24 - 1), SOURCES)]
    return [(resolver_query(chance), chance.choice(sources)) for _ in range(count)]


class ResolverLoad:
    """Sends the load to a loopback port, with as many queries in flight as dnsperf has."""

    def __init__(self) -> None:
        control_bytes = socket.CMSG_SPACE(12)
        data, controls = mmap.mmap(-1, COUNT * _SLOT_BYTES), mmap.mmap(-1, COUNT * control_bytes)
        self._servers = mmap.mmap(-1, COUNT * 16)
        self._queries = MessageArray(COUNT, data, self._servers, controls)
        for index, (query, source) in enumerate(resolver_queries()):
            data.write(query.ljust(_SLOT_BYTES))
            self._queries.capacities[index] = len(query)
            info = struct.pack("@Niii4s4x", socket.CMSG_LEN(12), socket.IPPROTO_IP, _IP_PKTINFO, 0, source)
            controls.write(info.ljust(control_bytes, b"\0"))
        self._received = mmap.mmap(-1, IN_FLIGHT * 512)
        self._responses = MessageArray(IN_FLIGHT, self._received, mmap.mmap(-1, IN_FLIGHT * 16), None)

    def run(self, port: int, seconds: float) -> tuple[int, float, int]:
        """Return the number of answered queries, their rate, and the number of lost ones."""
        server = struct.pack("@H", socket.AF_INET) + port.to_bytes(2) + socket.inet_aton("127.0.0.1")
        self._servers[:] = server.ljust(16, b"\0") * COUNT
        position = in_flight = completed = lost = 0
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            began = time.monotonic()
            while (is_sending := time.monotonic() < began + seconds) or in_flight:
                if is_sending:
                    end = min(COUNT, position + IN_FLIGHT - in_flight)
                    if self._queries.send(sock.fileno(), position, end):
                        raise RuntimeError("cannot send from the addresses of 127.0.0.0/8")
                    in_flight, position = in_flight + end - position, end % COUNT
                if not select.select([sock], [], [], 1)[0]:
                    lost, in_flight = lost + in_flight, 0
                count = self._responses.receive(sock.fileno())
                if any(flags & 0xF not in (0, 3) for flags in self._received[3 : count * 512 : 512]):
                    raise RuntimeError(f"the server on port {port} responded with an error")
                completed, in_flight = completed + count, max(0, in_flight - count)
            return completed, completed / (time.monotonic() - began), lost
