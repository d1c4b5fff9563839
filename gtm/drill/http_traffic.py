# SPDX-License-Identifier: Apache-2.0
"""Generates drill traffic outside a lab by repeating the scenario's `http` probes.

Each request uses a fresh DNS lookup and connection. A response header identifies the serving cluster.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

import aiohttp

from gtm.drill.report.measurements import SampledRequest
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import HttpProvider, ProbePart
from gtm.xds.resources.names import CLUSTER_HEADER

REQUEST_INTERVAL_S = 0.1


class HttpProbeTraffic:
    """A `TrafficGenerator` that sends up to ten sequential requests per second for each probe."""

    def __init__(self, probes: Sequence[ProbePart]) -> None:
        self.samples: list[SampledRequest] = []
        self._probes = tuple(probes)

    @classmethod
    def of(cls, spec: DrillPlanSpec) -> "HttpProbeTraffic | None":
        """Return a generator for the scenario's `http` probes, or None if it has none."""
        probes = spec.steady_state_hypothesis.probes
        http_probes = [probe for probe in probes if isinstance(probe.provider, HttpProvider)]
        return cls(http_probes) if http_probes else None

    async def run(self) -> None:
        connector = aiohttp.TCPConnector(force_close=True, use_dns_cache=False)
        async with aiohttp.ClientSession(connector=connector) as session, asyncio.TaskGroup() as group:
            for probe in self._probes:
                group.create_task(self._repeat_probe(session, probe))

    async def _repeat_probe(self, session: aiohttp.ClientSession, probe: ProbePart) -> None:
        while True:
            sample, _ = await send_http_probe(session, probe, "visit")
            self.samples.append(sample)
            await asyncio.sleep(max(0.0, sample.at + REQUEST_INTERVAL_S - time.monotonic()))


async def send_http_probe(
    session: aiohttp.ClientSession, probe: ProbePart, sample_kind: str
) -> tuple[SampledRequest, str]:
    """Send one probe request. Return the sample and the failure reason, which is empty on success."""
    provider = probe.provider
    started = time.monotonic()
    assert isinstance(provider, HttpProvider)
    status = 0
    failure = ""
    cluster = ""
    timeout = aiohttp.ClientTimeout(total=provider.timeout)
    try:
        async with session.get(
            provider.url, headers=provider.headers, timeout=timeout, allow_redirects=False
        ) as response:
            await response.read()
            status = response.status
            cluster = response.headers.get(CLUSTER_HEADER, "")
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        failure = f"{type(error).__name__}: {error}"[:200]
    expected_statuses = probe.tolerance if isinstance(probe.tolerance, tuple) else (int(probe.tolerance),)
    is_expected = status in expected_statuses
    sample = SampledRequest(
        at=started,
        kind=sample_kind,
        label=probe.name,
        ok=is_expected,
        answered=bool(status),
        took_ms=round(1000 * (time.monotonic() - started), 1),
        clusters=(cluster,) if cluster else (),
    )
    if is_expected:
        return sample, ""
    return sample, failure or f"HTTP {status}"


async def call_rollback_urls(
    session: aiohttp.ClientSession, spec: DrillPlanSpec, on_event: Callable[[str], None]
) -> None:
    """Call the scenario's rollback URLs."""
    for call in spec.rollbacks:
        provider = call.provider
        timeout = aiohttp.ClientTimeout(total=provider.timeout)
        try:
            async with session.get(provider.url, headers=provider.headers, timeout=timeout) as response:
                on_event(f"{call.name}: HTTP {response.status}")
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            on_event(f"{call.name}: {error}")
