# SPDX-License-Identifier: Apache-2.0
"""Runs a drill's switchovers. The command comes from `--run`, because other users can write a DrillPlan."""

import uuid
from dataclasses import dataclass
from functools import partial

from gtm.api.client import ApiClient
from gtm.api.switchover_client import SwitchoverRun
from gtm.cli.operator_command import run_operator_command
from gtm.model.errors import GuardRefused
from gtm.recovery.switchover.messages import SwitchoverPlan, SwitchoverRequest


@dataclass(frozen=True, slots=True)
class CommandSwitcher:
    """Implements `gtm.drill.switchover.Switcher`. A drill never states that a cluster is fenced."""

    client: ApiClient
    command: str
    reason: str

    async def check(self, service: str, previous: str, target: str) -> SwitchoverPlan:
        plan = await self._new_run(service, target).preview()
        if plan.previous != previous:
            raise GuardRefused(f"{previous} is not the active cluster of {service}")
        if plan.refused:
            raise GuardRefused("\n".join(plan.refused))
        return plan

    async def switch(self, service: str, previous: str, target: str) -> float:
        return await self._new_run(service, target).execute(await self.check(service, previous, target))

    def _new_run(self, service: str, target: str) -> SwitchoverRun:
        request = SwitchoverRequest(
            run_id=uuid.uuid4().hex, to=target, has_command=True, reason=f"drill: {self.reason}"
        )
        return SwitchoverRun(
            self.client, service, request, partial(run_operator_command, self.command, service)
        )
