# SPDX-License-Identifier: Apache-2.0
"""Writes to the single-active service shop/db through every gateway, and reads its backends' log."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from itertools import groupby

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until_answered
from tests.upgrade.fleet import wait_until_empty

_PAUSE_S = 0.2
_TIMEOUT_S = 5.0


class Database:
    def __init__(self, lab):
        self._lab = lab
        self._last_site_by_gateway = {}
        self._attempts = Counter()

    @asynccontextmanager
    async def writers(self):
        """Each writer keeps its connection for as long as it works, as a pool does."""
        tasks = [
            asyncio.create_task(until_answered(partial(self._use_connection, gateway), None, _PAUSE_S))
            for gateway in self._gateways_at(self._lab.topology.subnet_by_site)
        ]
        try:
            yield
        finally:
            await cancel_and_wait(*tasks)

    async def expect_writes(self, caller_sites, site):
        """Wait until the writers at `caller_sites` have new writes at `site`."""
        last_sites = self._last_site_by_gateway
        last_sites.clear()

        async def find_others():
            names = (gateway.name for gateway in self._gateways_at(caller_sites))
            return [
                f"{name} writes to {last_sites.get(name)}" for name in names if last_sites.get(name) != site
            ]

        await wait_until_empty(find_others)

    async def wait_for_attempts(self, caller_sites):
        """Wait until each writer at these sites has connected or written five more times."""
        goals = {
            gateway.name: self._attempts[gateway.name] + 5 for gateway in self._gateways_at(caller_sites)
        }

        async def find_idle():
            return [name for name, goal in goals.items() if self._attempts[name] < goal]

        await wait_until_empty(find_idle)

    def fence(self, site):
        (self._lab.paths.root / f"fenced-{site}").touch()

    def unfence(self, site):
        (self._lab.paths.root / f"fenced-{site}").unlink(missing_ok=True)

    def require_one_writer(self, expected_sites):
        """Require that these sites took the writes, strictly one after another."""
        lines = (self._lab.paths.root / "writes.log").read_text().splitlines()
        writes = sorted((float(time), site) for time, site in map(str.split, lines))
        sites = [site for site, _ in groupby(site for _, site in writes)]
        assert sites == expected_sites, f"two sites wrote at once: the writer changed {len(sites) - 1} times"

    def _gateways_at(self, sites):
        clusters = (cluster for cluster in self._lab.topology.clusters if cluster.name in sites)
        return [gateway for cluster in clusters for gateway in cluster.gateways]

    async def _use_connection(self, gateway):
        async def is_closed_after_write():
            writer.write(b"row\n")
            async with asyncio.timeout(_TIMEOUT_S):
                site = (await reader.readline()).decode().strip()
            self._last_site_by_gateway[gateway.name] = site
            self._attempts[gateway.name] += bool(site)
            return not site

        self._attempts[gateway.name] += 1
        with suppress(OSError):
            async with asyncio.timeout(_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(gateway.address, self._lab.gateway_port)
            with closing(writer):
                await until_answered(is_closed_after_write, None, _PAUSE_S)
