# SPDX-License-Identifier: Apache-2.0
"""The connections, memory and idle CPU time that open streams to another cluster cost in two gateways.

    python -m tests.benchmarks.open_streams [--streams 5000] [--per-second 0]

Each stream is a server-sent events request on its own HTTP/1.1 connection. They all open at once, unless
`--per-second` sets a rate. Meanwhile, a bystander sends POSTs to the same peer.
"""

import argparse
import asyncio
import json
import resource
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from tests.benchmarks.gateway_throughput import gtm_mesh, gtm_pair
from tests.benchmarks.signal_overhead import cpu_s
from tests.support.envoy import DEADLINE_S

IDLE_S = 10
_REQUEST = b"%b / HTTP/1.1\r\nhost: web.shop.global\r\ncontent-length: 0\r\n\r\n"
_STREAM = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
_EMPTY = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"


async def serve(reader, writer):
    """Respond to a POST at once, and keep the response to a GET open."""
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while request := await reader.readuntil(b"\r\n\r\n"):
            writer.write(_STREAM if request.startswith(b"GET") else _EMPTY)
    writer.close()


async def status_of(connection, method):
    reader, writer = connection
    writer.write(_REQUEST % method)
    return int((await reader.readuntil(b"\r\n\r\n")).split()[1])


async def bystand(pair, results):
    while True:
        connection, started = await asyncio.open_connection(pair.address, pair.port), time.monotonic()
        try:
            results.append((await status_of(connection, b"POST"), time.monotonic() - started))
        finally:
            connection[1].close()
        await asyncio.sleep(0.05)


async def heap_mib(site):
    return int(json.loads(await site.envoy.get("/memory"))["allocated"]) / (1 << 20)


async def pool_total(site, name):
    return sum((await site.envoy.counters(f"^cluster.us.*peer.{name}$")).values())


async def open_streams(stack, pair, streams, per_second):
    """Connect first, so that the listener's backlog does not spread the requests."""
    connections = [await asyncio.open_connection(pair.address, pair.port) for _ in range(streams)]
    for _, writer in connections:
        stack.callback(writer.close)

    async def request(index):
        await asyncio.sleep(index / per_second if per_second else 0)
        return await status_of(connections[index], b"GET")

    started, results = time.monotonic(), []
    bystander = asyncio.create_task(bystand(pair, results))
    async with asyncio.timeout(DEADLINE_S):
        statuses = Counter(await asyncio.gather(*map(request, range(streams))))
    opened_s = time.monotonic() - started
    await asyncio.sleep(1)
    bystander.cancel()
    print(f"{streams} streams opened in {opened_s:.1f} s, with the statuses {dict(statuses)}")
    failed = sum(status != 200 for status, _ in results)
    print(f"bystander: {failed} of {len(results)} failed, slowest {max(s for _, s in results):.2f} s")


async def measure(streams, per_second):
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        backend = await asyncio.start_server(serve, "127.0.0.1", 0, backlog=streams)
        stack.callback(backend.close)
        mesh = await stack.enter_async_context(gtm_mesh(folder, backend.sockets[0].getsockname()[1]))
        before = {name: await heap_mib(site) for name, site in mesh.sites.items()}
        await open_streams(stack, gtm_pair(mesh), streams, per_second)
        busy_s = {name: cpu_s(site.envoy.pid) for name, site in mesh.sites.items()}
        await asyncio.sleep(IDLE_S)
        for name, site in mesh.sites.items():
            idle_percent = 100 * (cpu_s(site.envoy.pid) - busy_s[name]) / IDLE_S
            growth = await heap_mib(site) - before[name]
            print(f"{name}: heap grew by {growth:.0f} MiB, idle CPU {idle_percent:.1f} % of a core")
        names = (
            "upstream_rq_active",
            "upstream_cx_active",
            "upstream_cx_total",
            "upstream_cx_connect_timeout",
        )
        print("pool:", {name: await pool_total(mesh.sites["eu"], name) for name in names})


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--streams", type=int, default=5000)
    parser.add_argument("--per-second", type=float, default=0)
    given = parser.parse_args()
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    asyncio.run(measure(given.streams, given.per_second))


if __name__ == "__main__":
    main()
