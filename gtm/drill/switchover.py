# SPDX-License-Identifier: Apache-2.0
"""Adds the `switchover` fault to a drill: it switches a service over and back, and times both pauses."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Protocol

from gtm.drill.probes import RunnerFaultInjector
from gtm.drill.report.measurements import GatewayCounts
from gtm.model.document.drill_plan import DrillFault, SwitchoverFault
from gtm.model.errors import GtmError, GuardRefused


class Switcher(Protocol):
    """Runs switchovers for the operator."""

    async def check(self, service: str, previous: str, target: str) -> object:
        """Raise GuardRefused unless `previous` is active and can be left for `target`."""
        ...

    async def switch(self, service: str, previous: str, target: str) -> float:
        """Return the pause in seconds. GuardRefused means that nothing was changed."""
        ...


class SwitchoverInjector:
    """A `RunnerFaultInjector` that leaves all other faults to `others`."""

    def __init__(self, switcher: Switcher, others: RunnerFaultInjector) -> None:
        self.lab = others.lab
        self.pause_s: float | None = None
        self.return_pause_s: float | None = None
        self._switcher = switcher
        self._others = others
        self._started: tuple[SwitchoverFault, asyncio.Task[float]] | None = None

    async def check(self, faults: Sequence[DrillFault]) -> None:
        await self._others.check([fault for fault in faults if not isinstance(fault, SwitchoverFault)])
        for fault in faults:
            if isinstance(fault, SwitchoverFault):
                await self._switcher.check(fault.service, fault.cluster, fault.to)

    async def inject(self, fault: DrillFault) -> str:
        if not isinstance(fault, SwitchoverFault):
            return await self._others.inject(fault)
        task = asyncio.create_task(self._switcher.switch(fault.service, fault.cluster, fault.to))
        self._started = fault, task
        # Half a switchover would leave the service closed, so `lift` awaits it after an interruption.
        pause_s = await asyncio.shield(task)
        return f"{fault.service} switched over to {fault.to} with a pause of {pause_s:.2f} s"

    async def lift(self) -> None:
        try:
            await self._others.lift()
        finally:
            if self._started is not None:
                await self._switch_back(*self._started)

    async def gateway_counts(self) -> Mapping[str, GatewayCounts]:
        return await self._others.gateway_counts()

    async def _switch_back(self, fault: SwitchoverFault, first_switchover: asyncio.Task[float]) -> None:
        try:
            self.pause_s = await first_switchover
            self.return_pause_s = await self._switcher.switch(fault.service, fault.to, fault.cluster)
        except GtmError as error:
            if self.pause_s is not None or not isinstance(error, GuardRefused):
                problem = f"{fault.service} is not back in {fault.cluster}, and may be closed ({error})"
                raise GtmError(f"{problem}; see `gtm status`") from error
