# SPDX-License-Identifier: Apache-2.0
"""Time and memory of one `gtm apply` at a tenth of each supported size and at the full size.

    python -m tests.benchmarks.bulk_apply [services] [zone-file] [zone-records] [client-map]

Each run starts an etcd with default limits and a manager with DNS and xDS. `wall` lasts from the start of the
command until the manager serves the change. CPU time and memory are those of the manager and of the command.
`stall` is the slowest response of the manager's /healthz meanwhile. Exits with 1 if ten times the input takes
more than twenty times the CPU time.
"""

import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path

import aiohttp

from gtm.model.errors import GtmError
from gtm.model.ids import Position
from tests.integration.manager.stage import open_stage, started
from tests.support.bulk import client_map_text, services_text, zone_file_text, zone_records_text
from tests.support.ports import free_port
from tests.support.waiting import until_answered

CASES = {
    "services": (services_text, 5_000),
    "zone-file": (zone_file_text, 200_000),
    "zone-records": (zone_records_text, 200_000),
    "client-map": (client_map_text, 500_000),
}
WORST_RATIO = 20


def usage(pid):
    """CPU seconds and peak resident MiB of a running process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    peak = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(peak) / 1024


async def watch_stalls(port, stalls):
    async with aiohttp.ClientSession() as session:

        async def probe():
            start = time.monotonic()
            async with session.get(f"http://127.0.0.1:{port}/healthz") as response:
                await response.read()
            stalls.append(time.monotonic() - start)
            return False

        await until_answered(probe, 1800, pause_s=0.1)


async def until_settled(stage, node):
    entries = (await stage.store.list("config/", keys_only=True)).entries
    revision = max(entry.mod_revision for entry in entries)

    async def settled():
        try:
            status = await stage.ask(node)
        except GtmError:
            return False
        return status["settled"] and Position.parse(status["position"]).revision >= revision

    await until_answered(settled, 900, pause_s=1)


async def apply(stage, node, manifest):
    """CPU seconds and peak resident MiB of the command."""
    command = [
        sys.executable,
        "-m",
        "gtm.cli.app",
        "apply",
        "-f",
        str(manifest),
        "-o",
        "json",
        "--api",
        node.api,
    ]
    command += ["--identity", str(stage.pki.operator().directory)]
    quiet = [(os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)]
    pid = await asyncio.to_thread(os.posix_spawn, sys.executable, command, os.environ, file_actions=quiet)
    _, status, used = await asyncio.to_thread(os.wait4, pid, 0)
    assert status == 0, node.log.read_text()[-2000:]
    return used.ru_utime + used.ru_stime, used.ru_maxrss / 1024


async def measure(name, size, folder):
    manifest, port, stalls = folder / "manifest.yaml", free_port(), []
    manifest.write_text(CASES[name][0](size))
    async with open_stage(folder) as stage:
        etcd = {"endpoints": list(stage.etcd.endpoints)}
        node = stage.node("m1", etcd=etcd, health={"listen": f"127.0.0.1:{port}"})
        async with started(node) as manager:
            await until_settled(stage, node)
            (idle_s, idle_mib), start = usage(manager.pid), time.monotonic()
            watcher = asyncio.create_task(watch_stalls(port, stalls))
            cli_s, cli_mib = await apply(stage, node, manifest)
            await until_settled(stage, node)
            wall_s, (busy_s, mib) = time.monotonic() - start, usage(manager.pid)
            watcher.cancel()
            await asyncio.gather(watcher, return_exceptions=True)
    print(
        f"{name:12} {size:7}  wall {wall_s:5.1f} s  manager {busy_s - idle_s:5.1f} s, "
        f"+{mib - idle_mib:4.0f} MiB  command {cli_s:5.1f} s, {cli_mib:4.0f} MiB  stall {max(stalls):4.1f} s",
        flush=True,
    )
    return busy_s - idle_s


def main():
    ratios = []
    for name in sys.argv[1:] or CASES:
        seconds = []
        for size in (CASES[name][1] // 10, CASES[name][1]):
            with tempfile.TemporaryDirectory() as folder:
                seconds.append(asyncio.run(measure(name, size, Path(folder))))
        ratios.append(seconds[1] / seconds[0])
        print(
            f"{name:12} ten times the input takes {ratios[-1]:.1f} times the manager's CPU time", flush=True
        )
    return int(max(ratios) > WORST_RATIO)


if __name__ == "__main__":
    sys.exit(main())
