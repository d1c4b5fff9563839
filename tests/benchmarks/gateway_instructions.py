# SPDX-License-Identifier: Apache-2.0
"""The instructions that a gateway's worker thread runs for one request, under callgrind.

    python -m tests.benchmarks.gateway_instructions

It measures a local call, and both ends of a call between partners. The counts exclude the kernel.
"""

import asyncio
import re
import tempfile
from functools import partial
from pathlib import Path
from unittest.mock import patch

from gtm.runtime.telemetry.log import configure_logging
from tests.integration.gateways.mesh import ask, keep_alive_session
from tests.support.envoy import Envoy, eventually
from tests.support.partner_fleets import partner_fleets

_REQUESTS = 300
_CALLGRIND = ("valgrind", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--quiet")


async def _control(sites, *options):
    for site in sites:
        process = await asyncio.create_subprocess_exec(
            "callgrind_control", *options, str(site.envoy.pid), stdout=asyncio.subprocess.DEVNULL
        )
        await process.wait()


def _take_worker_instructions(site):
    """Return the count of the thread that ran the HTTP router, and delete the dumps."""
    counts = []
    for dump in site.folder.glob("callgrind.out.*.*-*"):
        summary = re.search(r"^(?:summary|totals): (\d+)", dump.read_text(), re.MULTILINE)
        if summary and not dump.name.endswith("-01"):  # the first thread is the main thread
            counts.append(int(summary[1]))
        dump.unlink()
    return max(counts)


async def measure(directory):
    async with partner_fleets(directory) as (acme, lab), keep_alive_session() as session:
        eu, caller = acme.sites["eu"], lab.sites["lab"]
        await acme.settle()
        await lab.settle()
        await _control([eu, caller], "--instr=on")
        for site, host, measured in (
            (eu, "web.shop.global", {"local call": eu}),
            (caller, "web.shop.acme.global", {"call to a partner": caller, "call from a partner": eu}),
        ):

            async def succeeds(site=site, host=host):
                return (await ask(session, site, host=host))[0] == 200

            for _ in range(20):
                await eventually(succeeds, f"{host} responds")
            await _control(measured.values(), "--zero")
            for _ in range(_REQUESTS):
                assert await succeeds()
            await _control(measured.values(), "--dump")
            for name, gateway in measured.items():
                print(f"{name}: {_take_worker_instructions(gateway) / _REQUESTS:,.0f} instructions")


if __name__ == "__main__":
    configure_logging("error")
    with (
        tempfile.TemporaryDirectory() as temporary,
        patch.object(Envoy, "start", partial(Envoy.start, wrapper=_CALLGRIND)),
    ):
        asyncio.run(measure(Path(temporary)))
