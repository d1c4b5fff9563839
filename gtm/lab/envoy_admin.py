# SPDX-License-Identifier: Apache-2.0
"""Reads request counters from Envoy's admin interface."""

import aiohttp

from gtm.drill.report.measurements import GatewayCounts

_TIMEOUT_S = 0.5
"""A short timeout, so that a frozen gateway cannot delay the end of a drill."""
_COUNTERS = ("downstream_rq_completed", "downstream_rq_5xx")


async def count_requests(admin_address: str) -> GatewayCounts:
    """Return the counts of all listeners of the Envoy at `admin_address` (host:port).

    May raise aiohttp errors.
    """
    query = {"filter": rf"^http\..*\.({'|'.join(_COUNTERS)})$"}
    timeout = aiohttp.ClientTimeout(total=_TIMEOUT_S)
    async with (
        aiohttp.ClientSession(timeout=timeout) as session,
        session.get(f"http://{admin_address}/stats", params=query) as response,
    ):
        text = await response.text()
    sums = dict.fromkeys(_COUNTERS, 0)
    for line in text.splitlines():
        name, _, value = line.rpartition(": ")
        if not name.startswith("http.admin."):
            sums[name.rpartition(".")[2]] += int(value)
    total, failed = (sums[name] for name in _COUNTERS)
    return GatewayCounts(total=total, failed=failed)
