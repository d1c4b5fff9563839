# SPDX-License-Identifier: Apache-2.0
"""The instructions that gateways' worker threads run for one request, under callgrind.

    python -m tests.benchmarks.gateway_instructions [--partners]

It counts a GET through two gateways and through a minimal HTTP/1.1 pair, with `gateway_throughput`'s load.
`--partners` counts a local call and both ends of a call between partners instead. The counts exclude the
kernel, and depend little on the machine's load.
"""

import argparse
import asyncio
import re
import tempfile
from functools import partial
from pathlib import Path
from unittest.mock import patch

from gtm.runtime.telemetry.log import configure_logging
from tests.benchmarks import gateway_throughput as throughput
from tests.integration.gateways.mesh import apply, ask, keep_alive_session
from tests.integration.gateways.test_slow_callers import LONG_TIMEOUTS
from tests.support.envoy import Envoy, eventually
from tests.support.partner_fleets import partner_fleets

_REQUESTS = 300
_PAIR_REQUESTS, _BATCH = 960, 160
"""gtm replaces a connection after 240 requests, and the load uses four, so the count includes that cost."""
_CALLGRIND = ("valgrind", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--quiet")


async def _control(pids, *options):
    for pid in pids:
        process = await asyncio.create_subprocess_exec(
            "callgrind_control", *options, str(pid), stdout=asyncio.subprocess.DEVNULL
        )
        await process.wait()


def _take_worker_instructions(pid):
    """Return the count of the thread that ran the HTTP router, and delete the dumps."""
    counts = []
    for dump in Path(f"/proc/{pid}/cwd").glob(f"callgrind.out.{pid}.*-*"):
        summary = re.search(r"^(?:summary|totals): (\d+)", dump.read_text(), re.MULTILINE)
        if summary and not dump.name.endswith("-01"):  # the first thread is the main thread
            counts.append(int(summary[1]))
        dump.unlink()
    return max(counts)


async def _count(pair):
    """Return the instructions of both Envoys for one request, after a warm-up."""

    async def send(requests):
        for _ in range(requests // _BATCH):
            await throughput.cpu_per_request_us(pair, _BATCH, throughput.CONNECTIONS)

    await _control(pair.pids, "--instr=on")
    await send(_BATCH)
    await _control(pair.pids, "--zero")
    await send(_PAIR_REQUESTS)
    await _control(pair.pids, "--dump")
    return sum(map(_take_worker_instructions, pair.pids)) / _PAIR_REQUESTS


async def _measure_pairs(directory):
    async with await asyncio.start_server(throughput.serve, "127.0.0.1", 0) as backend:
        port = backend.sockets[0].getsockname()[1]
        async with throughput.minimal_pair(directory / "control", port, http2=False) as pair:
            control = await _count(pair)
        print(f"minimal pair: {control:,.0f} instructions", flush=True)
        async with throughput.gtm_mesh(directory, port) as mesh:
            await apply(mesh, LONG_TIMEOUTS.replace("NAME", "web"))  # Handshakes are slow under callgrind.
            count = await _count(throughput.gtm_pair(mesh))
    print(f"gtm: {count:,.0f} instructions ({count / control:.2f}x)")
    return {"gateway_instructions": count / control}


async def _measure_partners(directory):
    async with partner_fleets(directory) as (acme, lab), keep_alive_session() as session:
        eu, caller = acme.sites["eu"], lab.sites["lab"]
        await acme.settle()
        await lab.settle()
        await _control([eu.envoy.pid, caller.envoy.pid], "--instr=on")
        for site, host, measured in (
            (eu, "web.shop.global", {"local call": eu}),
            (caller, "web.shop.acme.global", {"call to a partner": caller, "call from a partner": eu}),
        ):

            async def succeeds(site=site, host=host):
                return (await ask(session, site, host=host))[0] == 200

            for _ in range(20):
                await eventually(succeeds, f"{host} responds")
            pids = {name: gateway.envoy.pid for name, gateway in measured.items()}
            await _control(pids.values(), "--zero")
            for _ in range(_REQUESTS):
                assert await succeeds()
            await _control(pids.values(), "--dump")
            for name, pid in pids.items():
                print(f"{name}: {_take_worker_instructions(pid) / _REQUESTS:,.0f} instructions")


def _run(measure):
    configure_logging("error")
    with (
        tempfile.TemporaryDirectory() as temporary,
        patch.object(Envoy, "start", partial(Envoy.start, wrapper=_CALLGRIND)),
    ):
        return asyncio.run(measure(Path(temporary)))


def ratios():
    return _run(_measure_pairs)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--partners", action="store_true")
    _run(_measure_partners if parser.parse_args().partners else _measure_pairs)
