# SPDX-License-Identifier: Apache-2.0
"""Time from a target's failure to the changed DNS answer: `gtm up` beside gdnsd and PowerDNS.

    python -m tests.benchmarks.failover_peers [--runs 100] [--seconds 25] [--case NAME]

The servers run at the same time. Each has one name per run, with a primary target of its own that fails once.
The wait for the next check dominates the result, so every server gets the same random phases, counted from
its own last check of the target. Otherwise chance would decide the comparison.

"Reaction" is the part that the server controls: from the moment when the deciding check has failed until the
answer changes. The benchmark polls DNS every millisecond during that time.
"""

import argparse
import asyncio
import json
import math
import os
import random
import socket
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import dns.message
import uvloop

from tests.benchmarks.failover_servers import INTERVAL_S, STANDBY, ZONE, Setup, available_servers
from tests.support.ports import free_port
from tests.support.waiting import until_answered

POLL_S = 0.001
DEADLINE_S = 60


class Case(NamedTuple):
    hangs: bool
    fall: int


CASES = {"503": Case(False, 1), "hang": Case(True, 1), "503-fall-3": Case(False, 3)}


class Target:
    """The queues hold the times at which checks arrived, and at which failed checks ended."""

    def __init__(self):
        self.fails_at = math.inf
        self.checks = asyncio.Queue()
        self.failures = asyncio.Queue()

    async def first_check_after(self, monotonic_s):
        while (checked_at := await self.checks.get()) < monotonic_s:
            pass
        return checked_at


class Responder(asyncio.Protocol):
    """Serves every target. It closes each connection, so that all servers pay for a new one."""

    def __init__(self, targets, case):
        self.targets, self.case = targets, case
        self.failed_target = None

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        now, status = time.monotonic(), b"200 OK"
        if target := self.targets.get(self.transport.get_extra_info("sockname")[0]):
            target.checks.put_nowait(now)
            if now >= target.fails_at:
                self.failed_target, status = target, b"503 Service Unavailable"
                if self.case.hangs:
                    return
        self.transport.write(b"HTTP/1.1 %b\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok" % status)
        self.transport.close()

    def connection_lost(self, error):
        if self.failed_target:
            self.failed_target.failures.put_nowait(time.monotonic())


async def until_answer(port, label, address, pause_s):
    """Poll a name until its answer has the address."""
    query = dns.message.make_query(f"{label}.{ZONE}", "A").to_wire()
    record_end = b"\x00\x04" + socket.inet_aton(address)

    async def has_address():
        try:
            client.send(query)
            return record_end in await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 512), 1)
        except ConnectionRefusedError, TimeoutError:
            return False  # the server is still starting

    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.connect(("127.0.0.1", port))
        await until_answered(has_address, DEADLINE_S, pause_s)


async def fail_once(setup, label, target, case, delay_s, phase):
    """Return the seconds from the failure, and from the end of the deciding check, to the changed answer."""
    async with asyncio.timeout(delay_s + DEADLINE_S):
        await target.first_check_after(time.monotonic() + 2 * INTERVAL_S + delay_s)
        await until_answer(setup.dns_port, label, setup.primaries[label], 0.1)
        target.fails_at = await target.first_check_after(time.monotonic()) + phase * INTERVAL_S
        for _ in range(case.fall):
            decided_at = await target.failures.get()
        await until_answer(setup.dns_port, label, STANDBY, POLL_S)
    now = time.monotonic()
    return now - target.fails_at, now - decided_at


async def warm_up(setup):
    """Query every name, because PowerDNS starts to check a name only at its first query."""
    await asyncio.gather(
        *(until_answer(setup.dns_port, label, address, 0.2) for label, address in setup.primaries.items())
    )


async def measure(directory, servers, case, options):
    """Return the samples of each server."""
    # One random phase from each equal part of the interval, in random order.
    phases = [(run + random.random()) / options.runs for run in range(options.runs)]
    random.shuffle(phases)
    targets, setups = {}, {}
    with ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        listener.bind(("0.0.0.0", 0))
        check_port = listener.getsockname()[1]
        loop = asyncio.get_running_loop()
        responder = await loop.create_server(lambda: Responder(targets, case), sock=listener, backlog=4096)
        stack.callback(responder.close)
        for number, (name, start) in enumerate(servers.items()):
            primaries = {f"n{i}": f"127.{10 + number}.{i // 250}.{1 + i % 250}" for i in range(options.runs)}
            targets |= {address: Target() for address in primaries.values()}
            setups[name] = Setup(directory / name, free_port(), check_port, primaries, case.fall)
            setups[name].directory.mkdir()
            stack.enter_context(start(setups[name]))
        await asyncio.gather(*map(warm_up, setups.values()))

        def fail_all(setup):
            return asyncio.gather(
                *(
                    fail_once(setup, label, targets[address], case, random.uniform(0, options.seconds), phase)
                    for (label, address), phase in zip(setup.primaries.items(), phases, strict=True)
                )
            )

        return dict(zip(setups, await asyncio.gather(*map(fail_all, setups.values())), strict=True))


def summarize(samples):
    figures = {}
    for name, values in zip(("total", "reaction"), zip(*samples, strict=True), strict=True):
        figures[f"{name}_p50_ms"] = round(statistics.median(values) * 1000, 1)
        figures[f"{name}_p99_ms"] = round(
            statistics.quantiles(values, n=100, method="inclusive")[98] * 1000, 1
        )
    return figures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100)
    parser.add_argument(
        "--seconds", type=float, default=25, help="spread the failures of a case over this time"
    )
    parser.add_argument("--case", action="append", choices=CASES)
    options = parser.parse_args()
    available, results = available_servers(), {}
    print(f"{'case':11} {'server':9}" + "".join(f"{t:>14}" for t in ("p50 ms", "p99", "reaction p50", "p99")))
    for title in options.case or CASES:
        case = CASES[title]
        servers = {name: start for name, start in available.items() if case.fall == 1 or name != "PowerDNS"}
        with tempfile.TemporaryDirectory() as directory:
            samples = uvloop.run(measure(Path(directory), servers, case, options))
        for name in servers:
            figures = results[f"{title}/{name}"] = summarize(samples[name])
            print(f"{title:11} {name:9}" + "".join(f"{ms:14.1f}" for ms in figures.values()), flush=True)
    print(json.dumps({"cores": os.cpu_count(), "load": os.getloadavg()[0], "runs": options.runs, **results}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
