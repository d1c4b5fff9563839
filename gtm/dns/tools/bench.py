# SPDX-License-Identifier: Apache-2.0
"""A bounded DNS load generator that reports throughput, latency percentiles and response codes.

It blocks, so callers run it in a thread. It queries only the given server and stops by itself.
tests/benchmarks compares gtm with other servers.
"""

import math
import select
import socket
import struct
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address
from itertools import cycle

from gtm.dns.protocol.message import Rcode
from gtm.dns.tools.client import QueryFailed, build_query
from gtm.model.errors import ConfigError
from gtm.model.ids import HostOrIp, PortNumber

MAX_DURATION_S = 300.0
_MAX_CLIENTS, _MAX_OUTSTANDING, _MAX_QUERIES = 64, 4096, 100_000
_BUCKETS_PER_DECADE = 200
_MIN_LATENCY_S = 1e-6
_READ_SIZE = 65536

QueryNameAndType = tuple[str, str]
"""The name and record type of a question."""
RcodeName = str
"""The name of a DNS response code, such as `NOERROR`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsBenchOptions:
    """Benchmark settings.

    Queries cycle through `questions` (name, type) and `subnet_count` /24 client subnets. `max_rate_per_s`
    limits queries per second (None is unlimited). A query is lost after `timeout_s`.
    """

    server: tuple[HostOrIp, PortNumber]
    questions: Sequence[QueryNameAndType]
    transport: str = "udp"
    duration_s: float = 5.0
    client_count: int = 8
    max_outstanding: int = 128
    max_rate_per_s: float | None = None
    timeout_s: float = 2.0
    subnet_count: int = 0

    def errors(self) -> list[str]:
        """Return an error for each setting that is out of range."""
        checks = (
            ("duration_s", self.duration_s, 0.1, MAX_DURATION_S),
            ("clients", self.client_count, 1, _MAX_CLIENTS),
            ("outstanding", self.max_outstanding, self.client_count, _MAX_OUTSTANDING),
            ("questions", len(self.questions), 1, _MAX_QUERIES),
            ("timeout_s", self.timeout_s, 0.05, 30),
            ("subnets", self.subnet_count, 0, 65536),
            ("rate", 1 if self.max_rate_per_s is None else self.max_rate_per_s, 1, 10_000_000),
        )
        errors = [
            f"{name}: {value:g} is not in {low:g}..{high:g}"
            for name, value, low, high in checks
            if not low <= value <= high
        ]
        return errors if self.transport in ("udp", "tcp") else [*errors, f"transport: {self.transport}"]


@dataclass(frozen=True, slots=True, kw_only=True)
class BenchResult:
    """Benchmark results. Latencies are in seconds, accurate to 1.2%, and None without responses."""

    sent: int
    answered: int
    lost: int
    elapsed_s: float
    queries_per_s: float
    rcodes: dict[RcodeName, int]
    """The number of responses by response code."""
    truncated: int
    p50_s: float | None
    p90_s: float | None
    p99_s: float | None
    max_s: float | None


def run_bench(options: DnsBenchOptions) -> BenchResult:
    """Run a benchmark. Raises ConfigError for bad settings, QueryFailed for an unreachable server."""
    errors = options.errors()
    if errors:
        raise ConfigError(errors)
    run = _Run(options)
    try:
        run.open()
        run.drive()
    except OSError as error:
        raise QueryFailed(f"{options.server[0]}:{options.server[1]}: {error}") from error
    finally:
        run.close()
    return run.result()


@dataclass(slots=True)
class _BenchSocket:
    """One socket. `sent_at_by_id` maps outstanding query IDs to send times, oldest first."""

    sock: socket.socket
    sent_at_by_id: dict[int, float] = field(default_factory=dict)
    last_message_id: int = 0
    receive_buffer: bytearray = field(default_factory=bytearray)


class _Run:
    """The sockets and counters of one run."""

    def __init__(self, options: DnsBenchOptions) -> None:
        self._options = options
        self._poller = select.epoll()
        self._clients: dict[int, _BenchSocket] = {}
        self._queries = _query_cycle(options)
        self._window_per_client = options.max_outstanding // options.client_count
        self._histogram: Counter[int] = Counter()
        self._rcodes: Counter[int] = Counter()
        self._sent = self._lost = self._truncated = 0
        self._elapsed_s = self._slowest_s = 0.0

    def open(self) -> None:
        host, port = self._options.server
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        kind = socket.SOCK_DGRAM if self._options.transport == "udp" else socket.SOCK_STREAM
        for _ in range(self._options.client_count):
            sock = socket.socket(family, kind)
            self._clients[sock.fileno()] = _BenchSocket(sock)
            sock.settimeout(self._options.timeout_s)
            sock.connect((host, port))
            sock.setblocking(False)
            self._poller.register(sock.fileno(), select.EPOLLIN)

    def close(self) -> None:
        for client in self._clients.values():
            client.sock.close()
        self._poller.close()

    def drive(self) -> None:
        """Keep the query window full until time is up, then wait for the remaining responses."""
        started_at = now = time.perf_counter()
        end = started_at + self._options.duration_s
        expire_at = started_at + self._options.timeout_s
        while now < end or (self._outstanding() and now < end + self._options.timeout_s):
            if now < end:
                allowed = self._allowed_query_count(now - started_at)
                for client in self._clients.values():
                    allowed -= self._send_queries(
                        client, min(allowed, self._window_per_client - len(client.sent_at_by_id))
                    )
            for fd, _ in self._poller.poll(0.005):
                self._drain(self._clients[fd])
            now = time.perf_counter()
            if now >= expire_at:
                expire_at = now + self._options.timeout_s / 4
                self._expire(now)
            if now < end:
                self._elapsed_s = now - started_at
        self._expire(now + self._options.timeout_s)

    def _outstanding(self) -> int:
        return sum(len(client.sent_at_by_id) for client in self._clients.values())

    def _allowed_query_count(self, elapsed_s: float) -> int:
        """Return how many queries the rate limit allows now."""
        if self._options.max_rate_per_s is None:
            return self._options.max_outstanding
        return max(0, int(elapsed_s * self._options.max_rate_per_s) + 1 - self._sent)

    def _send_queries(self, client: _BenchSocket, query_count: int) -> int:
        sent = 0
        over_tcp = self._options.transport == "tcp"
        for _ in range(max(0, query_count)):
            client.last_message_id = (client.last_message_id + 1) & 0xFFFF
            wire = client.last_message_id.to_bytes(2, "big") + next(self._queries)
            try:
                if over_tcp:  # a short write needs a full send buffer
                    client.sock.setblocking(True)
                    client.sock.sendall(len(wire).to_bytes(2, "big") + wire)
                    client.sock.setblocking(False)
                else:
                    client.sock.send(wire)
            except BlockingIOError:
                break
            except ConnectionRefusedError:
                continue  # caused by an earlier datagram; a dead server shows as lost queries
            client.sent_at_by_id[client.last_message_id] = time.perf_counter()
            sent += 1
        self._sent += sent
        return sent

    def _drain(self, client: _BenchSocket) -> None:
        try:
            while True:
                data = client.sock.recv(_READ_SIZE)
                now = time.perf_counter()
                if self._options.transport == "udp":
                    self._record_response(client, data, now)
                elif data:
                    client.receive_buffer += data
                    self._read_frames(client, now)
                else:
                    raise ConnectionResetError("the server closed the connection")
        except BlockingIOError, ConnectionRefusedError:
            return

    def _read_frames(self, client: _BenchSocket, now: float) -> None:
        received, offset = client.receive_buffer, 0
        while len(received) - offset >= 2:
            (length,) = struct.unpack_from("!H", received, offset)
            if len(received) - offset - 2 < length:
                break
            self._record_response(client, bytes(received[offset + 2 : offset + 2 + length]), now)
            offset += 2 + length
        del received[:offset]

    def _record_response(self, client: _BenchSocket, wire: bytes, now: float) -> None:
        if len(wire) < 12:
            return
        sent_at = client.sent_at_by_id.pop((wire[0] << 8) | wire[1], None)
        if sent_at is None:
            return  # already timed out and counted as lost
        latency_s = now - sent_at
        self._slowest_s = max(self._slowest_s, latency_s)
        self._histogram[_bucket(latency_s)] += 1
        self._rcodes[wire[3] & 0xF] += 1
        self._truncated += (wire[2] >> 1) & 1

    def _expire(self, now: float) -> None:
        for client in self._clients.values():
            expired_ids = [
                message_id
                for message_id, sent_at in client.sent_at_by_id.items()
                if now - sent_at > self._options.timeout_s
            ]
            for message_id in expired_ids:
                del client.sent_at_by_id[message_id]
            self._lost += len(expired_ids)

    def result(self) -> BenchResult:
        answered = sum(self._rcodes.values())
        return BenchResult(
            sent=self._sent,
            answered=answered,
            lost=self._lost,
            elapsed_s=self._elapsed_s,
            queries_per_s=answered / self._elapsed_s if self._elapsed_s else 0.0,
            rcodes={
                Rcode(code).name if code in set(Rcode) else str(code): count
                for code, count in sorted(self._rcodes.items())
            },
            truncated=self._truncated,
            p50_s=self._quantile(0.50),
            p90_s=self._quantile(0.90),
            p99_s=self._quantile(0.99),
            max_s=self._slowest_s if answered else None,
        )

    def _quantile(self, quantile: float) -> float | None:
        rank = quantile * sum(self._histogram.values())
        cumulative = 0
        for bucket, count in sorted(self._histogram.items()):
            cumulative += count
            if cumulative >= rank:
                return float(_MIN_LATENCY_S * 10 ** (bucket / _BUCKETS_PER_DECADE))
        return None


def _bucket(latency_s: float) -> int:
    return round(math.log10(max(latency_s, _MIN_LATENCY_S) / _MIN_LATENCY_S) * _BUCKETS_PER_DECADE)


def _query_cycle(options: DnsBenchOptions) -> Iterator[bytes]:
    """Return an endless cycle of queries without their ID field."""
    if not options.subnet_count:
        return cycle([build_query(name, rtype, message_id=0)[2:] for name, rtype in options.questions])
    count = max(options.subnet_count, len(options.questions))
    questions = [options.questions[number % len(options.questions)] for number in range(count)]
    subnets = [IPv4Address(0x0A000000 + ((number % options.subnet_count) << 8)) for number in range(count)]
    return cycle(
        [
            build_query(name, rtype, message_id=0, client_subnet=subnet)[2:]
            for (name, rtype), subnet in zip(questions, subnets, strict=True)
        ]
    )
