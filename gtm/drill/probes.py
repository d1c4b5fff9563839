# SPDX-License-Identifier: Apache-2.0
"""Runs steady-state probes, and defines the runner's interfaces for faults and traffic."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol

import aiohttp

from gtm.drill.http_traffic import send_http_probe
from gtm.drill.report.measurements import GatewayCounts, SampledRequest
from gtm.model.document.drill_plan import (
    DrainFault,
    DrillFault,
    HttpProvider,
    ProbePart,
    SwitchoverFault,
    WithdrawFault,
    agent_fault_name,
)
from gtm.model.errors import GuardRefused

GetUnservedSources = Callable[[str], Awaitable[Sequence[str]]]
"""Sources of a service for which the plan has no healthy cluster."""


class RunnerFaultInjector(Protocol):
    """Injects the faults that neither overrides nor agents can. Only a lab supports them."""

    @property
    def lab(self) -> bool: ...

    async def check(self, faults: Sequence[DrillFault]) -> None:
        """Raise GuardRefused, listing each fault that cannot be injected here."""
        ...

    async def inject(self, fault: DrillFault) -> str:
        """Inject and describe the fault. It lasts until `lift` is called or this process exits."""
        ...

    async def lift(self) -> None:
        """Remove all injected faults. Raise GtmError on failure."""
        ...

    async def gateway_counts(self) -> Mapping[str, GatewayCounts]:
        """Return each gateway's counts since it started, or nothing if they are unavailable."""
        ...


class TrafficGenerator(Protocol):
    """Generates requests during a drill."""

    samples: list[SampledRequest]

    async def run(self) -> None: ...


class NoLabFaultInjector:
    """The `RunnerFaultInjector` for a real fleet, which supports only overrides and agent faults."""

    lab = False

    async def check(self, faults: Sequence[DrillFault]) -> None:
        if any(isinstance(fault, SwitchoverFault) for fault in faults):
            raise GuardRefused("switchover: needs the operator's command; use `gtm drill run --run COMMAND`")
        unsupported = [
            fault.fault
            for fault in faults
            if not isinstance(fault, DrainFault | WithdrawFault) and agent_fault_name(fault) is None
        ]
        if unsupported:
            raise GuardRefused(
                f"{', '.join(unsupported)}: needs a lab on this machine, and this fleet is not a lab; "
                "start one with `gtm lab up`"
            )

    async def inject(self, fault: DrillFault) -> str:
        """There is nothing to inject."""
        raise GuardRefused(f"{fault.fault}: needs a lab on this machine")

    async def lift(self) -> None:
        """Nothing was injected."""

    async def gateway_counts(self) -> Mapping[str, GatewayCounts]:
        """Return nothing, because gateway counters are only available in a lab."""
        return {}


class SteadyStateProbes:
    """Runs a scenario's probes and records each HTTP probe as a sample."""

    def __init__(
        self,
        probes: Sequence[ProbePart],
        session: aiohttp.ClientSession,
        get_unserved_sources: GetUnservedSources,
    ) -> None:
        self.samples: list[SampledRequest] = []
        self._probes = tuple(probes)
        self._session = session
        self._get_unserved_sources = get_unserved_sources
        self._consecutive_failures: Counter[str] = Counter()

    async def run_all(self) -> list[str]:
        """Run all probes concurrently. Describe those that reached their limit of consecutive failures."""
        failures = await asyncio.gather(*(self._run_probe(probe) for probe in self._probes))
        broken = []
        for probe, failure in zip(self._probes, failures, strict=True):
            self._consecutive_failures[probe.name] = (
                self._consecutive_failures[probe.name] + 1 if failure else 0
            )
            if failure and self._consecutive_failures[probe.name] >= probe.misses:
                broken.append(f"{probe.name}: {failure}")
        return broken

    async def _run_probe(self, probe: ProbePart) -> str:
        """Return the reason why the probe failed, or an empty string."""
        if isinstance(probe.provider, HttpProvider):
            sample, failure = await send_http_probe(self._session, probe, "probe")
            self.samples.append(sample)
            return failure
        unserved_sources = await self._get_unserved_sources(probe.provider.service)
        is_served = not unserved_sources
        if is_served == bool(probe.tolerance):
            return ""
        if is_served:
            return f"{probe.provider.service} is served for every source, but the probe expects it not to be"
        return f"{probe.provider.service} has no healthy cluster for {', '.join(unserved_sources)}"
