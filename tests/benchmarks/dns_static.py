# SPDX-License-Identifier: Apache-2.0
"""One DNS worker with rate limits beside gdnsd, on 5,000 static names, by `dnsperf -q 200 -c 8 -e`.

    python -m tests.benchmarks.dns_static [--seconds 2] [--rounds 9] [--records 1]

dnsperf reads a text file and queries the names in turn. The load stays below the limit, and gdnsd has no rate
limiting. Runs alternate between the servers, and each run is printed.

Each rotation of `--records` is rendered once, so the first runs show the cost of an empty answer cache.
"""

import argparse
import asyncio
import os
import sys
import tempfile
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from prometheus_client import CollectorRegistry

from gtm.dns.config import ServerOptions
from gtm.dns.supervisor.standalone import WorkerPool
from tests.benchmarks.dns_peers import RATE_LIMITS, Samples, our_table, report, require_programs
from tests.benchmarks.dns_servers import ZONE_HEAD, start_gdnsd, start_peers
from tests.support.ports import free_port

NAMES = 5000
LOAD = "static names"


def zone_text(records: int) -> str:
    """Return a zone in which each name has `records` A records."""
    return ZONE_HEAD + "".join(
        f"host{number:05} A 10.{index}.{number >> 8}.{number & 255}\n"
        for number in range(NAMES)
        for index in range(records)
    )


async def measure(directory: Path, seconds: float, rounds: int, records: int) -> dict[str, Samples]:
    """Return the samples of gtm and gdnsd."""
    os.chmod(directory, 0o755)  # gdnsd may drop its privileges
    file = directory / "queries.txt"
    file.write_text("".join(f"host{number:05}.bench.test A\n" for number in range(NAMES)))
    zone, port, options = zone_text(records), free_port(), ServerOptions(rates=RATE_LIMITS)
    async with AsyncExitStack() as stack:
        pool = WorkerPool([("127.0.0.1", port)], 1, directory / "gtm", CollectorRegistry(), options=options)
        await stack.enter_async_context(pool)
        await pool.publish(our_table(records=zone))
        starts = {"gdnsd": partial(start_gdnsd, records=zone)}
        gdnsd = (await asyncio.to_thread(start_peers, directory, [free_port()], starts)).get("gdnsd")
        if gdnsd is None:
            raise RuntimeError("gdnsd did not start; run .ci/setup peers")
        stack.callback(gdnsd.stop)
        servers = {"gtm": (port, pool.pids()[0]), "gdnsd": (gdnsd.port, gdnsd.process.pid)}
        results = {name: Samples() for name in servers}
        for _ in range(rounds):
            for name, samples in results.items():
                await samples.add_run(*servers[name], file, seconds)
                print(f"{name:6} {samples.rates[-1]:9,.0f} queries/s {samples.cpu_us[-1]:7.2f} us CPU/query")
        return results


def ratios(seconds: float = 2.0, rounds: int = 9, records: int = 1) -> dict[str, float]:
    """Return gtm's rate and CPU per query, each divided by gdnsd's."""
    require_programs("dnsperf", "gdnsd")
    with tempfile.TemporaryDirectory() as directory:
        results = asyncio.run(measure(Path(directory), seconds, rounds, records))
    report({(LOAD, name): samples for name, samples in results.items()})
    rate, cpu = results["gtm"].ratios_to(results["gdnsd"])
    return {"dns_static": rate, "dns_static_cpu": cpu}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--records", type=int, default=1, help="A records for each name")
    given = parser.parse_args()
    ratios(given.seconds, given.rounds, given.records)
    return 0


if __name__ == "__main__":
    sys.exit(main())
