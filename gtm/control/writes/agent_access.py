# SPDX-License-Identifier: Apache-2.0
"""Records that the agents of deleted Clusters still have their etcd users (gtm.model.agent_access)."""

from collections.abc import Collection, Sequence
from itertools import batched
from typing import Protocol, runtime_checkable

from gtm.model.agent_access import AccessState, AgentAccess
from gtm.model.world import World
from gtm.store import codec, keys
from gtm.store.protocol import Put, Store

_RECORDS_PER_TRANSACTION = 100


@runtime_checkable
class _HasUsers(Protocol):
    @property
    def endpoints_with_users(self) -> Sequence[str]: ...


def endpoints_with_users(store: Store) -> Sequence[str]:
    """Return etcd's endpoints, or nothing if the store does not have the users of `gtm bootstrap`."""
    return store.endpoints_with_users if isinstance(store, _HasUsers) else ()


async def record_granted_access(store: Store, world: World, deleted_keys: Collection[str]) -> None:
    """Call this before a deletion takes effect. If the deletion then fails, the records have no effect."""
    if not deleted_keys or not endpoints_with_users(store):
        return
    granted = codec.encode(AgentAccess(state=AccessState.GRANTED))
    puts = [
        Put(keys.agent_access(name), granted)
        for name, cluster in world.clusters().items()
        if keys.document(cluster.key) in deleted_keys
        and (cluster.spec.trust_domain or name in world.profiles)
    ]
    for batch in batched(puts, _RECORDS_PER_TRANSACTION, strict=False):
        await store.commit([], batch)
