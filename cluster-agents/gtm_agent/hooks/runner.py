# SPDX-License-Identifier: Apache-2.0
"""The interface of the Kubernetes, systemd and process runners.

A runner prepares an execution, claims the order, and only then starts the hook. `recover` discards a prepared
execution, so a replaced agent cannot start a hook after its successor has reported the result.
"""

import hashlib
from collections.abc import Awaitable, Callable
from typing import Protocol

from gtm.model.hook import HookInventory, HookOrder, HookResult, HookState

Claim = Callable[[float], Awaitable[bool]]
"""Takes the hook's deadline in seconds, and returns whether the hook may start."""


class HookRunner(Protocol):
    async def watch_inventory(self, report: Callable[[HookInventory], None]) -> None:
        """Report the installed hooks until cancelled."""

    async def run(self, order: HookOrder, claim: Claim) -> HookResult:
        """Run the hook, unless the site has a record of this order. Cancellation leaves the hook running."""

    async def recover(self, order: HookOrder) -> HookResult:
        """Wait for the result of an order that was claimed earlier. This never starts the hook."""


def execution_id(order: HookOrder) -> str:
    return hashlib.sha256(f"{order.cluster}/{order.name}/{order.id}".encode()).hexdigest()[:16]


def not_started(reason: str = "the agent was interrupted before it started the hook") -> HookResult:
    return HookResult(state=HookState.NOT_STARTED, reason=reason)


def unknown(reason: str) -> HookResult:
    return HookResult(state=HookState.UNKNOWN, reason=reason)
