# SPDX-License-Identifier: Apache-2.0
"""Orders recovery hooks from agents and reads their results.

An agent's claim, a cancellation and an expiry all create the order's result key, so only one of them happens.
Every method can be repeated, on any manager, and raises StoreUnavailable if the store does not respond.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from gtm.model.errors import GuardRefused, StaleWrite, StoreUnavailable
from gtm.model.hook import (
    PERMIT_PURPOSE,
    START_WITHIN_S,
    HookInventory,
    HookOrder,
    HookPermit,
    HookResult,
    HookState,
)
from gtm.model.lineage import Lineage
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import hook_keys, keys
from gtm.store.codec import Epoch, decode_or_none
from gtm.store.protocol import Compare, Delete, Entry, Listing, Put, Store, StoreKeyChange
lazy from gtm.identity.signed_text import sign

if TYPE_CHECKING:
    from gtm.identity.signed_text import SigningIdentity

_MAX_ORDERS = 1000
"""Per cluster. Beyond this, the oldest orders that their callers failed to delete are deleted."""
_RECHECK_S = 1.0
"""How soon a wait notices an expired permit or a restarted agent."""
_UNREADABLE = HookResult(state=HookState.UNKNOWN, reason="the stored result is unreadable")
_HISTORY_LOST = HookResult(
    state=HookState.UNKNOWN,
    reason="etcd was restored or taken over after the order; check at the site whether the hook ran",
)


class HookOrders:
    """Keep one instance: only the instance that wrote an order signs it again for a restarted agent."""

    def __init__(self, store: Store, signer: Callable[[], SigningIdentity | None]) -> None:
        self._store = store
        self._signer = signer
        self._own_permits: dict[str, tuple[HookPermit, float]] = {}
        """Each permit and its monotonic expiry, by key. A restored store cannot bring these back."""

    async def inventory(self, cluster: str) -> HookInventory | None:
        """Return the cluster's hooks, or None if its agent cannot run hooks."""
        return _decode(await self._entry(hook_keys.inventory(cluster)), HookInventory)

    async def order(self, order: HookOrder, *conditions: Compare) -> None:
        """Write the order unless its ID was ordered or cancelled before, or one of `conditions` fails.

        Raises GuardRefused if this process is not a manager.
        """
        if not order.id or "/" in order.id:
            raise ValueError(f"{order.id!r} is not a valid order ID")
        order_key, permit_key, result_key = _keys(order.cluster, order.id)
        stored, inventory, lineage = await asyncio.gather(
            self._stored_orders(order.cluster), self.inventory(order.cluster), self._lineage()
        )
        if order.id in stored:
            return
        for order_id in stored[:-_MAX_ORDERS]:
            if (await self.cancel(order.cluster, order_id)).has_ended:
                await self.delete(order.cluster, order_id)
        permit = HookPermit(
            order=replace(order, lineage=lineage.origin_id), nonce=inventory.nonce if inventory else ""
        )
        puts = [
            Put(order_key, msgspec.json.encode(permit.order)),
            Put(permit_key, self._sign(permit), await self._store.grant(START_WITHIN_S)),
        ]
        with suppress(StaleWrite):
            await self._store.commit([Compare(order_key, 0), Compare(result_key, 0), *conditions], puts)
            now_s = time.monotonic()
            self._own_permits = {key: own for key, own in self._own_permits.items() if own[1] > now_s}
            self._own_permits[permit_key] = (permit, now_s + START_WITHIN_S)

    async def result(self, cluster: str, order_id: str) -> HookResult | None:
        """Return the order's current state, or None if there is no such order."""
        order_key, permit_key, result_key = _keys(cluster, order_id)
        if result := await self._entry(result_key):
            self._own_permits.pop(permit_key, None)
            return _decode(result, HookResult) or _UNREADABLE
        if not await self._entry(order_key):
            return None
        if permit := await self._entry(permit_key):
            await self._sign_for_current_agent(cluster, permit)
            return HookResult(state=HookState.PENDING)
        if await self.inventory(cluster):
            reason = f"the agent of {cluster} did not start the hook within {START_WITHIN_S} s"
        else:
            reason = f"the agent of {cluster} cannot run hooks; check that it is running, and upgrade it"
        return await self.cancel(cluster, order_id, reason)

    async def wait(self, cluster: str, order_id: str, timeout_s: float) -> HookResult | None:
        """Wait up to `timeout_s` for the order to end, and return its last known state."""
        watch = asyncio.create_task(self._watch_until_ended(cluster, order_id))
        deadline_s = time.monotonic() + timeout_s
        try:
            while (result := await self.result(cluster, order_id)) and not result.has_ended:
                await asyncio.wait([watch], timeout=min(_RECHECK_S, deadline_s - time.monotonic()))
                if watch.done():
                    return watch.result()
                if time.monotonic() >= deadline_s:
                    break
            return result
        finally:
            await cancel_and_wait(watch)

    async def cancel(
        self, cluster: str, order_id: str, reason: str = "the order was cancelled"
    ) -> HookResult:
        """Ensure that the hook does not start, even if it is ordered later, and return the order's state.

        A running hook is not interrupted.
        """
        order_key, permit_key, result_key = _keys(cluster, order_id)
        self._own_permits.pop(permit_key, None)
        while not (stored := await self._entry(result_key)):
            entry = await self._entry(order_key)
            order = _decode(entry, HookOrder)
            result = HookResult(state=HookState.NOT_STARTED, reason=reason)
            if order and not (await self._lineage()).has_all_writes_of(order.lineage):
                result = _HISTORY_LOST
            operations: list[Put | Delete] = [
                Put(result_key, msgspec.json.encode(result)),
                Delete(permit_key),
            ]
            if entry is None:
                operations.append(Put(order_key, b"null"))  # counts towards _MAX_ORDERS
            compares = [Compare(result_key, 0), Compare(order_key, entry.mod_revision if entry else 0)]
            with suppress(StaleWrite):
                await self._store.commit(compares, operations)
                return result
        return _decode(stored, HookResult) or _UNREADABLE

    async def delete(self, cluster: str, order_id: str) -> None:
        """Delete the order and its result. A pending order never starts, and a running hook continues."""
        self._own_permits.pop(hook_keys.permit(cluster, order_id), None)
        await self._store.commit([], [Delete(key) for key in _keys(cluster, order_id)])

    async def _watch_until_ended(self, cluster: str, order_id: str) -> HookResult | None:
        _, permit_key, result_key = _keys(cluster, order_id)
        async with aclosing(self._store.follow(result_key)) as events:
            async for event in events:
                for item in event.entries if isinstance(event, Listing) else event.changes:
                    if item.key == result_key:
                        self._own_permits.pop(permit_key, None)
                        result = _decode(item, HookResult) or _UNREADABLE
                        if result.has_ended:
                            return None if item.value is None else result
        raise StoreUnavailable("the connection to etcd is closed")

    async def _stored_orders(self, cluster: str) -> list[str]:
        """Return the IDs, oldest first."""
        listing = await self._store.list(hook_keys.orders(cluster), keys_only=True)
        entries = sorted(listing.entries, key=lambda entry: entry.mod_revision)
        return [entry.key.split("/")[2] for entry in entries if entry.key.endswith(hook_keys.ORDER)]

    async def _sign_for_current_agent(self, cluster: str, stored: Entry) -> None:
        inventory = await self.inventory(cluster)
        permit, expiry_s = self._own_permits.get(stored.key, (None, 0.0))
        if permit and inventory and inventory.nonce != permit.nonce and time.monotonic() < expiry_s:
            if not (await self._lineage()).has_all_writes_of(permit.order.lineage):
                return
            permit = replace(permit, nonce=inventory.nonce)
            put = Put(stored.key, self._sign(permit), stored.lease)
            with suppress(StaleWrite):
                await self._store.commit([Compare(stored.key, stored.mod_revision)], [put])
                self._own_permits[stored.key] = (permit, expiry_s)

    def _sign(self, permit: HookPermit) -> bytes:
        identity = self._signer()
        if identity is None:
            raise GuardRefused("only a manager can order hooks; point --api at one")
        return msgspec.json.encode(sign(identity, PERMIT_PURPOSE, msgspec.json.encode(permit).decode()))

    async def _lineage(self) -> Lineage:
        epoch = _decode(await self._entry(keys.EPOCH), Epoch)
        return epoch.lineage if epoch else Lineage()

    async def _entry(self, key: str) -> Entry | None:
        listing = await self._store.list(key, limit=1)
        return next((entry for entry in listing.entries if entry.key == key), None)


def _keys(cluster: str, order_id: str) -> tuple[str, str, str]:
    return (
        hook_keys.order(cluster, order_id),
        hook_keys.permit(cluster, order_id),
        hook_keys.result(cluster, order_id),
    )


def _decode[T](entry: Entry | StoreKeyChange | None, record_type: type[T]) -> T | None:
    return decode_or_none(entry.value, record_type) if entry else None
