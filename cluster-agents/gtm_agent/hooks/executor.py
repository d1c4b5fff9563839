# SPDX-License-Identifier: Apache-2.0
"""Follows this cluster's hook orders, starts each at most once, and stores the results.

A permit is valid only with this executor's nonce, which changes when its watch of etcd has a gap. A permit
that a restore brings back is therefore invalid, whatever any clock says.

A manager signs each order. If the agent and the ordering manager both restart before the hook has started,
the result is "not started" after 30 s. An unclaimed order that a restore or takeover brings back has an
unknown result, because an earlier execution may still be running.
"""

import asyncio
import re
import secrets
import time
from collections.abc import Callable
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from functools import partial

import msgspec
import structlog
from msgspec.structs import replace

from gtm.identity.signed_text import SignedText, verify_signed_text
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import MANAGER, allow_kinds
from gtm.model.errors import GtmError, StaleWrite, StoreUnavailable
from gtm.model.hook import (
    PERMIT_PURPOSE,
    START_WITHIN_S,
    HookInventory,
    HookOrder,
    HookPermit,
    HookResult,
    HookState,
)
from gtm.runtime.retry import Backoff
from gtm.store import hook_keys
from gtm.store.codec import decode_or_none
from gtm.store.protocol import Compare, Entry, Listing, Put, Store
from gtm_agent.hooks.runner import HookRunner, not_started

_log = structlog.get_logger()
_HOOK_NAME = re.compile(r"[a-z0-9-]+/[a-z0-9][a-z0-9.-]*")
_MAX_SPENT_PERMITS = 10_000


class HookExecutor:
    """`publish` sets a key below `clusters/<cluster>/`."""

    def __init__(
        self,
        cluster: str,
        store: Store,
        identity: IdentityFiles,
        runner: HookRunner,
        publish: Callable[[str, bytes], None],
    ) -> None:
        self._cluster = cluster
        self._store = store
        self._identity = identity
        self._runner = runner
        self._publish = publish
        self._inventory: HookInventory | None = None
        self._nonce = ""
        self._spent: set[str] = set()
        """The orders whose permits have ended since the nonce changed."""
        self._has_changed: dict[str, bool] = {}
        """For each order that has a task, whether that task must read it again."""

    def restore(self, stored: dict[str, bytes]) -> None:
        """Keep the previous agent's inventory until the runner has reported."""
        self._report(decode_or_none(stored.get(hook_keys.inventory(self._cluster)), HookInventory))

    async def run(self) -> None:
        self._has_changed = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._runner.watch_inventory(self._report))
            group.create_task(self._follow_permits(group))
            group.create_task(self._follow_claims(group))

    def _report(self, inventory: HookInventory | None) -> None:
        self._inventory = inventory
        if inventory is not None:
            value = msgspec.json.encode(replace(inventory, nonce=self._nonce, sets_site=True))
            self._publish(hook_keys.inventory(self._cluster), value)

    async def _follow_permits(self, group: asyncio.TaskGroup) -> None:
        prefix = hook_keys.orders(self._cluster)
        async with aclosing(self._store.follow(prefix)) as events:
            async for event in events:
                if isinstance(event, Listing) or len(self._spent) > _MAX_SPENT_PERMITS:
                    self._nonce, self._spent = secrets.token_hex(16), set()
                    self._report(self._inventory)
                    continue
                for change in event.changes:
                    order_id, _, kind = change.key.removeprefix(prefix).partition("/")
                    if kind == hook_keys.PERMIT and change.value is None:
                        self._spent.add(order_id)
                    elif kind == hook_keys.PERMIT:
                        self._schedule(group, order_id)

    async def _follow_claims(self, group: asyncio.TaskGroup) -> None:
        prefix = hook_keys.result(self._cluster, "")
        async with aclosing(self._store.follow(prefix)) as events:
            async for event in events:
                for item in event.entries if isinstance(event, Listing) else event.changes:
                    if _is_claim(item.value):
                        self._schedule(group, item.key.removeprefix(prefix))

    def _schedule(self, group: asyncio.TaskGroup, order_id: str) -> None:
        if order_id not in self._has_changed:
            group.create_task(self._process(order_id))
        self._has_changed[order_id] = True

    async def _process(self, order_id: str) -> None:
        while self._has_changed[order_id]:
            self._has_changed[order_id] = False
            if stored := await self._read(hook_keys.result(self._cluster, order_id)):
                if _is_claim(stored.value):
                    await self._recover(order_id, stored.value)
            elif permit := await self._read(hook_keys.permit(self._cluster, order_id)):
                await self._start(order_id, permit)
        del self._has_changed[order_id]

    async def _recover(self, order_id: str, claim: bytes) -> None:
        entry = await self._read(hook_keys.order(self._cluster, order_id))
        order = decode_or_none(entry.value, HookOrder) if entry else None
        if order and not self._misdirection(order, order_id):
            await self._finish(order, await self._runner.recover(order), claim)

    async def _start(self, order_id: str, entry: Entry) -> None:
        signed = decode_or_none(entry.value, SignedText)
        permit = decode_or_none(signed.text.encode(), HookPermit) if signed else None
        if not signed or not permit or not permit.nonce or permit.nonce != self._nonce:
            return  # its manager signs it again, or it expires
        order, claimed = permit.order, b""
        expiry_s = time.monotonic() + START_WITHIN_S

        async def claim(timeout_s: float) -> bool:
            nonlocal claimed
            running = HookResult(state=HookState.RUNNING, timeout_s=timeout_s, claimant=permit.nonce)
            claimed = msgspec.json.encode(running)
            is_ours = await self._claim(order_id, entry, claimed)
            return is_ours and permit.nonce == self._nonce and time.monotonic() < expiry_s

        if problem := self._signature_problem(signed) or self._misdirection(order, order_id):
            result = not_started(f"the agent rejected the order: {problem}")
        elif order_id in self._spent:
            await claim(0.0)
            result = await self._runner.recover(order)
        else:
            _log.info("hook_ordered", order=order_id, hook=f"{order.namespace}/{order.name}")
            result = await self._runner.run(order, claim)
        await self._finish(replace(order, id=order_id), result, claimed)

    def _signature_problem(self, signed: SignedText) -> str:
        bundle = self._identity.current().bundle
        try:
            signer = verify_signed_text(signed, PERMIT_PURPOSE, bundle, datetime.now(UTC))
        except (GtmError, ValueError) as error:
            return str(error)
        return "" if allow_kinds(bundle.trust_domain, MANAGER)(signer) else f"{signer} is not a manager"

    def _misdirection(self, order: HookOrder, order_id: str) -> str:
        if (order.cluster, order.id) != (self._cluster, order_id):
            return "it was signed for another cluster or ID"
        return "" if _HOOK_NAME.fullmatch(f"{order.namespace}/{order.name}") else "the hook's name is invalid"

    async def _claim(self, order_id: str, permit: Entry, claim: bytes) -> bool:
        key = hook_keys.result(self._cluster, order_id)
        if await self._write([Compare(permit.key, permit.mod_revision), Compare(key, 0)], Put(key, claim)):
            return True
        stored = await self._read(key)  # an attempt without a response may have succeeded
        return stored is not None and stored.value == claim

    async def _finish(self, order: HookOrder, result: HookResult, claim: bytes) -> None:
        """Store the result, unless the order is deleted, has ended or has a claim other than `claim`."""
        hook = f"{order.namespace}/{order.name}"
        _log.info("hook_ended", order=order.id, hook=hook, state=result.state.value, reason=result.reason)
        key = hook_keys.result(self._cluster, order.id)
        while entry := await self._read(hook_keys.order(self._cluster, order.id)):
            stored = await self._read(key)
            if stored and stored.value != claim:
                return
            compares = [
                Compare(entry.key, entry.mod_revision),
                Compare(key, stored.mod_revision if stored else 0),
            ]
            if await self._write(compares, Put(key, msgspec.json.encode(result))):
                return

    async def _read(self, key: str) -> Entry | None:
        listing = await Backoff().call(partial(self._store.list, key, limit=1), retry_on=StoreUnavailable)
        return next((entry for entry in listing.entries if entry.key == key), None)

    async def _write(self, compares: list[Compare], put: Put) -> bool:
        with suppress(StaleWrite):
            await Backoff().call(partial(self._store.commit, compares, [put]), retry_on=StoreUnavailable)
            return True
        return False


def _is_claim(value: bytes | None) -> bool:
    result = decode_or_none(value, HookResult)
    return result is not None and result.state is HookState.RUNNING
