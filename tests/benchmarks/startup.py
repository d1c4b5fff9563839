# SPDX-License-Identifier: Apache-2.0
"""CPU time of `gtm up` until its first answer, and its resident memory, beside release 0.2.0.

    python -m tests.benchmarks.startup [--rounds 5] [--settle-seconds 11]

The file has one service with two HTTP-checked targets. Both figures are sums over all processes and threads.
Memory is read after the background tasks have run and the API has served a status request, so work that is
only postponed still counts. The two versions alternate, after one start each that fills the bytecode cache.
"""

import argparse
import asyncio
import json
import re
import statistics
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from tests.support.checked_servers import OK
from tests.support.ports import free_port
from tests.support.standalone import Standalone, zone
from tests.upgrade.release import CURRENT, Release, old_release

SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: www}
spec:
  hosts: [www.shop.test]
  routing: {strategy: failover, order: [primary, standby]}
  targets: [{cluster: primary, address: 127.0.0.1}, {cluster: standby, address: 127.0.0.2}]
  healthCheck: {protocol: HTTP, port: %d, interval: 2s, timeout: 1s}
"""


def cpu_seconds(pid: int) -> float:
    """Read the process's CPU clock, whose ID Linux derives from the PID as in clock_getcpuclockid(3)."""
    return time.clock_gettime(~pid << 3 | 2)


def resident_mib(pid: int) -> float:
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) / 1024


async def respond(reader, writer):
    with suppress(OSError):
        await reader.read(4096)
        writer.write(OK)
    writer.close()


async def start_once(release: Release, check_port: int, settle_s: float) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as directory:
        site = Standalone(Path(directory))
        site.environment = release.environment
        site.file.write_text(zone() + SERVICE % check_port)
        async with site.running():
            await site.until_answer("www.shop.test", "127.0.0.1")
            pids = [site.process.pid, *site.workers()]
            cpu_s = sum(map(cpu_seconds, pids))
            await asyncio.gather(
                release.gtm("status", codes=(0, 1), TMPDIR=directory),
                asyncio.to_thread(threading.Event().wait, settle_s),
            )
            return {"up_start_cpu": cpu_s, "up_memory": sum(map(resident_mib, pids))}


async def compare(rounds: int, settle_s: float) -> dict[str, float]:
    control, port = old_release("0.2.0"), free_port()
    samples = {control: [], CURRENT: []}
    async with await asyncio.start_server(respond, ["127.0.0.1", "127.0.0.2"], port):
        for release in samples:
            await release.python("-m", "gtm.native.build")
            await start_once(release, port, 0)
        for _ in range(rounds):
            for release, results in samples.items():
                results.append(await start_once(release, port, settle_s))
                print(release.name, "{up_start_cpu:.2f} s, {up_memory:.1f} MiB".format(**results[-1]))
    pairs = list(zip(samples[CURRENT], samples[control], strict=True))
    return {key: statistics.median(new[key] / old[key] for new, old in pairs) for key in pairs[0][0]}


def ratios(rounds: int = 5, settle_s: float = 11) -> dict[str, float]:
    return asyncio.run(compare(rounds, settle_s))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--settle-seconds", type=float, default=11)
    options = parser.parse_args()
    print(json.dumps(ratios(options.rounds, options.settle_seconds)))
