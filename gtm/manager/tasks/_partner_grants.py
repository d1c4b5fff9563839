# SPDX-License-Identifier: Apache-2.0
"""Records each partner's grants, so that the next change to its Federation shows whether it withdraws one."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.revocations import FLEET, Revocations, current_record
from gtm.model.world import World
from gtm.runtime.waiting import until_tick_s
from gtm.store import codec, keys
from gtm.store.follower import Follower
from gtm.store.protocol import Compare, Delete, Put, Store

_CHECK_INTERVAL_S = 1.0


async def record_partner_grants(store: Store, follower: Follower) -> None:
    """Run until cancelled. Every manager computes the same records, so none needs to be elected."""
    while True:
        if follower.connected:
            for compares, write in grant_writes(follower.world):
                with suppress(StaleWrite, StoreUnavailable):  # The next check finds out what is left to do.
                    await store.commit(compares, [write])
        await asyncio.sleep(until_tick_s(_CHECK_INTERVAL_S))


def grant_writes(world: World) -> Iterator[tuple[list[Compare], Put | Delete]]:
    def unchanged(*store_keys: str) -> list[Compare]:
        return [Compare(key, world.revisions.get(key, 0)) for key in store_keys]

    federations = {federation.metadata.name: federation for federation in world.federations()}
    for name, federation in federations.items():
        recorded, key = world.revocations.get(name, Revocations()), keys.revocations(name)
        if (record := current_record(federation, recorded)) != recorded:
            yield unchanged(key, keys.document(federation.key)), Put(key, codec.encode(record))
    for name in set(world.revocations) - {FLEET, *federations}:
        if (key := keys.revocations(name)) not in world.held:
            yield unchanged(key), Delete(key)
