# SPDX-License-Identifier: Apache-2.0
"""A rotation's records in etcd, which decides between commands that run at once."""

from collections.abc import Awaitable, Callable

from prometheus_client import CollectorRegistry

from gtm.identity.ca.authority import Authority
from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.model.exposed_root import ExposedRoot
from gtm.renewal.signer.roster import Member
from gtm.runtime.retry import Backoff
from gtm.site import SiteError
from gtm.site.access import root_etcd_config
from gtm.site.layout import Layout
from gtm.site.rotation.signatures import has_content, sign, verify
from gtm.site.rotation.steps import MemberId, Rotation, locks_out
from gtm.store import codec, keys
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Compare, Delete, Entry, Put

_TIMEOUT_S = 60.0
"""Outlasts the restart of one of two voters."""


async def with_etcd[T](layout: Layout, operation: Callable[[EtcdStore], Awaitable[T]]) -> T:
    """Repeat an operation until it succeeds. Each attempt has a new identity, as the root may change."""

    async def attempt() -> T:
        with root_etcd_config(layout) as config:
            store = EtcdStore(config, CollectorRegistry())
            try:
                return await operation(store)
            finally:
                await store.close()

    transient = (StoreUnavailable, StaleWrite)
    try:
        return await Backoff(0.2, 2.0).call(attempt, retry_on=transient, timeout_s=_TIMEOUT_S)
    except transient as error:
        raise SiteError(
            f"a rotation needs etcd: {error}. Start its members, or run `gtm takeover` if most are lost."
        ) from error


async def read_rotation(store: EtcdStore, ca: Authority) -> tuple[Rotation | None, int]:
    """Return the stored rotation if the CA's current root has signed it, and the key's revision."""
    entry = await _read(store, keys.ROOT_ROTATION)
    return (verify(entry.value, Rotation, [ca.root]), entry.mod_revision) if entry else (None, 0)


async def is_stored(store: EtcdStore, rotation: Rotation) -> bool:
    entry = await _read(store, keys.ROOT_ROTATION)
    return entry is not None and has_content(entry.value, rotation)


async def propose(store: EtcdStore, own: Member, ca: Authority, rotation: Rotation, revision: int) -> None:
    """Raises StaleWrite if another command was first."""
    compares = [Compare(keys.ROOT_ROTATION, revision), await _still_included(store, own)]
    await store.commit(compares, [Put(keys.ROOT_ROTATION, sign(ca, rotation))])


async def record_skipped(store: EtcdStore, own: Member, skipped: Member, root: str) -> None:
    """Fails if `own` was left out first, as when two VMs cannot reach each other.

    A VM of any role stays trusted until a rotation without it finishes, because it keeps its etcd user.
    """
    exposure = ExposedRoot(generation=skipped.generation, root=root)
    puts = [
        Put(keys.skipped_vm(skipped.name, skipped.generation), own.name.encode()),
        Put(keys.exposed_root(skipped.name), codec.encode(exposure)),
    ]
    await store.commit([await _still_included(store, own)], puts)


async def exposed_members(store: EtcdStore) -> set[MemberId]:
    return {MemberId(name, record.generation) for name, record, _ in await _exposures(store)}


async def finish(store: EtcdStore, rotation: Rotation) -> list[str]:
    """Delete the records that a completed rotation ends. Return the removed VMs that are still trusted."""
    exposures = await _exposures(store)
    ended = [entry for name, record, entry in exposures if locks_out(rotation, name, record)]
    entry = await _read(store, keys.ROOT_ROTATION)
    if entry and has_content(entry.value, rotation):
        await _end_open_watches(store, entry.mod_revision)
        ended.append(entry)
    if ended:
        compares = [Compare(entry.key, entry.mod_revision) for entry in ended]
        await store.commit(compares, [Delete(entry.key) for entry in ended])
    return [name for name, _, entry in exposures if entry not in ended]


async def _end_open_watches(store: EtcdStore, started_at_revision: int) -> None:
    """A rotation restarts every etcd member, which ends the watches of the agents removed before it.

    A member that it left out gets no more changes, because the others reject its certificate. An agent that
    was removed during the rotation may have opened a watch after the last restart.
    """
    for entry in (await store.list(keys.open_watches(""))).entries:
        if entry.mod_revision < started_at_revision:
            await store.commit([Compare(entry.key, entry.mod_revision)], [Delete(entry.key)])


async def _exposures(store: EtcdStore) -> list[tuple[str, ExposedRoot, Entry]]:
    prefix = keys.exposed_root("")
    return [
        (entry.key.removeprefix(prefix), record, entry)
        for entry in (await store.list(prefix)).entries
        if (record := codec.decode_if_valid(entry, ExposedRoot))
    ]


async def _still_included(store: EtcdStore, own: Member) -> Compare:
    key = keys.skipped_vm(own.name, own.generation)
    if await _read(store, key):
        raise SiteError(f"another rotation has left {own.name} out, so this VM needs a new invitation.")
    return Compare(key, 0)


async def _read(store: EtcdStore, key: str) -> Entry | None:
    return next((entry for entry in (await store.list(key)).entries if entry.key == key), None)
