# SPDX-License-Identifier: Apache-2.0
"""Real workers with floods, malformed datagrams, rate limits and cookie secret rollovers."""

import asyncio
import contextlib
import math
import os
import random
import socket
import struct
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import dns.asyncquery
import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.rcode
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.config import CookieOptions, ServerOptions
from gtm.dns.ipc.state_dir import COOKIE_FILE
from gtm.dns.responder.response_rate_limit import ResponseRateLimits
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.model.errors import ConfigError
from tests.support.dns import addresses, table
from tests.support.ports import free_port
from tests.support.skips import not_applicable
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

CLIENT_COOKIE = bytes(range(8))
OLD, NEW = "0a" * 16, "0b" * 16
RANDOM_NAMES = 200_000
GROWTH_BYTES = 48 * 1024 * 1024


@asynccontextmanager
async def serving(
    folder: Path, options: ServerOptions, workers: int = 1
) -> AsyncIterator[tuple[int, WorkerPool, CollectorRegistry]]:
    port, registry = free_port(), CollectorRegistry()
    async with WorkerPool([("127.0.0.1", port)], workers, folder, registry, options=options) as pool:
        await pool.publish(table())
        yield port, pool, registry


async def ask(port: int, name: str = "www.example.com", *options: dns.edns.Option) -> dns.message.Message:
    message = dns.message.make_query(name, "A", use_edns=0, options=list(options))
    return await dns.asyncquery.udp(message, "127.0.0.1", 45, port)


async def cookie_for(port: int, cookie: bytes = CLIENT_COOKIE) -> tuple[int, bytes]:
    reply = await ask(port, "www.example.com", dns.edns.GenericOption("10", cookie))
    found = [option.to_wire() or b"" for option in reply.options if int(option.otype) == 10]
    return reply.rcode(), found[0] if found else b""


def rss_bytes(pid: int) -> int:
    """Resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096


def send_all(port: int, queries: list[bytes]) -> int:
    """Send the queries with at most 100 outstanding, and return the number of responses."""
    answered = outstanding = 0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.connect(("127.0.0.1", port))
        sock.settimeout(45)
        for query in queries:
            sock.send(query)
            outstanding += 1
            if outstanding >= 100:
                sock.recv(4096)
                answered, outstanding = answered + 1, outstanding - 1
        with contextlib.suppress(TimeoutError):
            for _ in range(outstanding):
                sock.recv(4096)
                answered += 1
    return answered


def flood(seed: int, count: int) -> list[bytes]:
    """Random names of the zone and of others, some with random cookies and subnets, some in mixed case."""
    chance = random.Random(seed)
    queries = []
    for _ in range(count):
        label = f"{chance.getrandbits(64):016x}".encode()
        kind = chance.randrange(5)
        zone = b"\7example\3com\0" if kind else b"\7example\3org\0"
        name = b"\x10" + (label if kind != 1 else label.upper()) + zone
        if kind == 4:
            name = b"\3web\4shop\7example\3com\0"
        options = b""
        if kind == 2 or kind == 4:
            options = struct.pack("!HH", 10, 8) + chance.randbytes(8)
            options += struct.pack("!HHHBB", 8, 8, 1, 32, 0) + chance.randbytes(4)
        opt = struct.pack("!BHHIH", 0, 41, chance.choice((512, 1232, 4096)), 0, len(options)) + options
        head = struct.pack("!HHHHHH", chance.getrandbits(16), 0x0100, 1, 0, 0, 1)
        queries.append(head + name + b"\0\1\0\1" + opt)
    return queries


@pytest.mark.faults
async def test_a_flood_of_random_names_does_not_exhaust_worker_memory(tmp_path: Path) -> None:
    """200,000 queries with unique names, cookies or subnets add less than 48 MiB of resident memory."""
    async with serving(tmp_path, ServerOptions()) as (port, pool, _):
        await asyncio.to_thread(send_all, port, flood(0, 2000))
        pid = pool.pids()[0]
        before = rss_bytes(pid)
        answered = 0
        for turn in range(10):
            answered += await asyncio.to_thread(send_all, port, flood(1 + turn, RANDOM_NAMES // 10))
        grown = rss_bytes(pid) - before
        print(f"{answered} answered, worker {before >> 20} MiB + {grown >> 10} KiB")
        assert answered == RANDOM_NAMES
        assert pool.pids()[0] == pid
        assert grown < GROWTH_BYTES
        assert addresses(await ask(port, "web.shop.example.com")) == ["203.0.113.11"]


async def test_malformed_datagrams_do_not_crash_a_worker(tmp_path: Path) -> None:
    chance = random.Random(7)
    good = dns.message.make_query("www.example.com", "A", use_edns=0).to_wire()
    async with serving(tmp_path, ServerOptions()) as (port, pool, registry):
        pid = pool.pids()[0]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect(("127.0.0.1", port))
            for number in range(5000):
                bad = bytearray(good)
                for _ in range(chance.randrange(1, 5)):
                    bad[chance.randrange(len(bad))] = chance.randrange(256)
                cut = chance.randrange(len(bad) + 1) if number % 2 else len(bad)
                sock.send(bytes(bad[:cut]))
                if number % 50 == 0:
                    await ask(port)
            sock.send(bytes(60000))
            sock.send(b"")
        assert addresses(await ask(port)) != []
        assert pool.pids()[0] == pid
        await pool.digests()
        assert (registry.get_sample_value("gtm_dns_dropped_total") or 0) > 0


def from_port_0(port: int, query: bytes) -> None:
    """A datagram whose UDP header names no source port; only a raw socket sends one."""
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP) as raw:
        raw.sendto(struct.pack("!HHHH", 0, port, 8 + len(query), 0) + query, ("127.0.0.1", 0))


@pytest.mark.skipif(os.geteuid() != 0, reason=not_applicable("only root may send from port 0"))
async def test_a_query_from_port_0_is_dropped_rfc1035(tmp_path: Path) -> None:
    """RFC 768: source port 0 means that no response is wanted. Tested with and without rate limits."""
    query = dns.message.make_query("www.example.com", "A").to_wire()
    for number, options in enumerate(
        (ServerOptions(), ServerOptions(rates=ResponseRateLimits(answers_per_s=1000)))
    ):
        async with serving(tmp_path / str(number), options) as (port, pool, registry):
            pid = pool.pids()[0]
            try:
                for _ in range(20):
                    from_port_0(port, query)
            except PermissionError:
                pytest.skip(not_applicable("raw sockets are not allowed here"))
            assert addresses(await ask(port)) != []
            await pool.digests()
            assert pool.pids()[0] == pid
            counted = sum(
                sample.value
                for metric in registry.collect()
                for sample in metric.samples
                if sample.name == "gtm_dns_queries_total"
            )
            assert counted == 1


async def test_workers_share_a_secret_and_keep_it_over_restarts_rfc9018_5(tmp_path: Path) -> None:
    """RFC 9018 section 5: all servers of an address accept and make the same cookies."""
    strict = ServerOptions(cookies=CookieOptions(strict=True))
    async with serving(tmp_path, strict, workers=2) as (port, _, _):
        rcode, cookie = await cookie_for(port)
        assert rcode == dns.rcode.BADCOOKIE
        for _ in range(20):  # each from another port, so by either worker
            assert (await cookie_for(port, cookie))[0] == dns.rcode.NOERROR
    assert (tmp_path / COOKIE_FILE).stat().st_mode & 0o777 == 0o600
    async with serving(tmp_path, strict) as (port, _, _):
        assert (await cookie_for(port, cookie))[0] == dns.rcode.NOERROR


async def test_secret_files_roll_over_while_running_rfc9018_5(tmp_path: Path) -> None:
    """RFC 9018 section 5: the new secret is accepted, then used, and then the old secret is dropped."""
    file = tmp_path / "cookies.txt"
    file.write_text(OLD + "\n")
    options = ServerOptions(cookies=CookieOptions(strict=True, secret_files=(str(file),)))
    async with serving(tmp_path / "state", options) as (port, _, _):
        _, old = await cookie_for(port)

        async def is_renewed() -> bool:
            return (await cookie_for(port, old))[1] != old

        async def is_refused() -> bool:
            return (await cookie_for(port, old))[0] == dns.rcode.BADCOOKIE

        file.write_text(f"{NEW}\n{OLD}\n")
        await until_answered(is_renewed)
        new = (await cookie_for(port, old))[1]
        assert (await cookie_for(port, old))[0] == dns.rcode.NOERROR
        assert (await cookie_for(port, new))[0] == dns.rcode.NOERROR
        file.write_text(f"{NEW}\n")
        await until_answered(is_refused)
        assert (await cookie_for(port, new))[0] == dns.rcode.NOERROR
        file.write_text("no secret\n")
        assert (await cookie_for(port, new))[0] == dns.rcode.NOERROR


async def test_a_missing_secret_file_fails_startup_with_the_reason(tmp_path: Path) -> None:
    options = ServerOptions(cookies=CookieOptions(secret_files=(str(tmp_path / "none"),)))
    with pytest.raises(ConfigError, match="none: No such file"):
        async with serving(tmp_path / "state", options):
            pass


async def test_a_udp_flood_is_rate_limited_while_tcp_is_answered(tmp_path: Path) -> None:
    """ISC RRL limits amplification. RFC 7766 section 5: TC makes legitimate clients retry over TCP."""
    limits = ServerOptions(rates=ResponseRateLimits(answers_per_s=50, slip=2), nsid="n1")
    async with serving(tmp_path, limits) as (port, pool, registry):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect(("127.0.0.1", port))
            query = dns.message.make_query("www.example.com", "A", id=1, use_edns=0).to_wire()
            marker = dns.message.make_query("ns1.example.com", "A", id=2, use_edns=0).to_wire()
            received, began = [], time.monotonic()
            sock.settimeout(45)
            for _ in range(8):  # The reply to the marker shows that the server has handled the batch.
                for message in [query] * 50 + [marker]:
                    sock.send(message)
                while (reply := sock.recv(4096))[:2] != marker[:2]:
                    received.append(reply)
        slipped = sum(bool(reply[2] & 0x02) for reply in received)
        answered = len(received) - slipped
        assert 50 <= answered <= 50 + 50 * math.ceil(time.monotonic() - began)
        assert slipped > 0
        assert abs(2 * slipped - (400 - answered)) <= 1
        await pool.digests()
        drops = registry.get_sample_value("gtm_dns_rate_limited_total", {"kind": "answer", "verdict": "drop"})
        assert drops is not None
        assert abs(drops - slipped) <= 1
        message = dns.message.make_query("www.example.com", "A")
        assert (await dns.asyncquery.tcp(message, "127.0.0.1", 45, port)).answer
        nsid = await ask(port, "mail.example.com", dns.edns.GenericOption("3", b""))
        assert b"n1" in nsid.to_wire()


async def test_changed_options_replace_workers_that_were_left_running(tmp_path: Path) -> None:
    port, registry = free_port(), CollectorRegistry()
    first = WorkerPool([("127.0.0.1", port)], 1, tmp_path, registry, options=ServerOptions(nsid="before"))
    await first.start()
    await first.publish(table())
    pid = first.pids()[0]
    first.keeps_workers = True
    await first.close()
    again = ServerOptions(nsid="after")
    async with WorkerPool([("127.0.0.1", port)], 1, tmp_path, CollectorRegistry(), options=again) as pool:
        assert pool.pids()[0] != pid
        reply = await ask(port, "www.example.com", dns.edns.GenericOption("3", b""))
        assert b"after" in reply.to_wire()
