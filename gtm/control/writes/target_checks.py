# SPDX-License-Identifier: Apache-2.0
"""Runs a plan's `check` hooks at the target of a switchover, before anything closes."""

import asyncio
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass

from gtm.control.hook_orders import HookOrders
from gtm.control.manager import Manager
from gtm.model.errors import GtmError, StoreUnavailable
from gtm.model.hook import HookOrder, HookResult, HookState
from gtm.recovery.switchover.messages import SwitchoverRequest
from gtm.recovery.switchover.observation import Group
from gtm.recovery.switchover.target_roles import evaluate_roles, role_checks, unverified

_WAIT_S = 5.0
"""How long one request waits. Clients give up on a request after 10 s, and a pod can take longer to start."""
_LIMIT_S = 60.0
_KEPT_S = _LIMIT_S + 15.0
_TIMED_OUT = HookResult(state=HookState.UNKNOWN, reason=f"no result within {_LIMIT_S:g} s")


class ChecksPending(GtmError):
    """The hooks have not ended, and nothing was changed. The client repeats its request."""


@dataclass(frozen=True, slots=True)
class _Attempt:
    orders: list[HookOrder]
    started_s: float


class TargetChecks:
    """Remembers the hooks that requests wait for. A request that moves to another manager starts new ones."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._orders = HookOrders(manager.store, manager.signer)
        self._attempts: dict[tuple[object, ...], _Attempt] = {}

    def obstacles(self, group: Group, request: SwitchoverRequest) -> list[str]:
        """Return a warning for each hook that cannot run."""
        orders = role_checks(group, request)
        return [unverified(order, cause) for order in orders if (cause := self._obstacle(order))]

    async def verify(self, group: Group, request: SwitchoverRequest) -> tuple[list[str], list[str]]:
        """Return the failed checks and the warnings. Raises ChecksPending."""
        orders = [
            order for order in role_checks(group, request, uuid.uuid4().hex) if not self._obstacle(order)
        ]
        if not orders:
            return [], []
        now_s = time.monotonic()
        for old in [key for key, attempt in self._attempts.items() if now_s - attempt.started_s > _KEPT_S]:
            await self._forget(old)
        key = (request.run_id, group.services, group.revision, orders[0].cluster)
        attempt = self._attempts.setdefault(key, _Attempt(orders, now_s))
        results = await asyncio.gather(*map(self._run, attempt.orders))
        running = [order for order, result in zip(attempt.orders, results, strict=True) if result is None]
        if running and time.monotonic() - attempt.started_s < _LIMIT_S:
            raise ChecksPending(
                f"the hook {running[0].name} is still checking {running[0].service} in {running[0].cluster}, "
                "and nothing has been closed"
            )
        # A request that is repeated after a promotion must not get this result again.
        await self._forget(key)
        ended = [result or _TIMED_OUT for result in results]
        return evaluate_roles(group, request, zip(attempt.orders, ended, strict=True))

    def _obstacle(self, order: HookOrder) -> str:
        if self._manager.signer() is None:
            return "only a manager can run hooks"
        inventory = self._manager.world.hook_inventories.get(order.cluster)
        if inventory is None:
            return f"the agent of {order.cluster} cannot run hooks"
        return inventory.problem(order.namespace, order.name, order.role)

    async def _run(self, order: HookOrder) -> HookResult | None:
        await self._orders.order(order)
        result = await self._orders.wait(order.cluster, order.id, _WAIT_S)
        return result if result and result.has_ended else None

    async def _forget(self, key: tuple[object, ...]) -> None:
        attempt = self._attempts.pop(key, None)
        with suppress(StoreUnavailable):  # `HookOrders` bounds the orders that are left.
            for order in attempt.orders if attempt else ():
                await self._orders.delete(order.cluster, order.id)
