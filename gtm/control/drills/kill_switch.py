# SPDX-License-Identifier: Apache-2.0
"""Checks what blocks every drill: the kill switch, a running drill or rollout, and the override lock."""

from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.drill.records import LOCK, STOP, DrillKillSwitch, DrillLock
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.errors import GuardRefused, StoreUnavailable
from gtm.model.rollout import RolloutRecord
from gtm.store import keys
from gtm.store.codec import decode_or_none
from gtm.store.protocol import Compare, Entry, Store

_ROLLOUTS = "rollouts/"


async def require_can_start(store: Store, plan_time: float, actor: Actor) -> list[Compare]:
    """Return the compares for starting a drill at `plan_time`. Raises GuardRefused if none can start."""
    if (stop := await entry_at(store, STOP)) is not None:
        raise GuardRefused(describe_kill_switch(stop))
    compares = [await require_no_drill(store, plan_time), Compare(STOP, 0)]
    compares += await transactions.require_unlocked(store, actor)
    return compares if actor.forced else [*compares, await _require_no_rollout(store)]


async def require_no_drill(store: Store, plan_time: float) -> Compare:
    """Return the compare that keeps the drill lock free until commit. Raises GuardRefused if it is held."""
    lock = await entry_at(store, LOCK)
    holder = decode_entry(lock, DrillLock)
    if holder is not None and holder.expires_at > plan_time:
        raise GuardRefused(
            f"{holder.drill} by {holder.owner} is running; see `gtm drill status`, or end it with "
            "`gtm drill abort`"
        )
    return Compare(LOCK, lock.mod_revision if lock else 0)


async def _require_no_rollout(store: Store) -> Compare:
    """Raise GuardRefused if a rollout is active. A later start makes the returned compare fail."""
    counter = await entry_at(store, keys.OVERRIDES_REVISION)
    for entry in (await store.list(_ROLLOUTS)).entries:
        if (record := decode_entry(entry, RolloutRecord)) and record.active:
            name = f"{entry.key.split('/')[1]}/{record.name}"
            raise GuardRefused(
                f"rollout {name} is {record.phase}, and a drill would distort its checks; wait for it with "
                f"`gtm rollout wait {name}`"
            )
    return Compare(keys.OVERRIDES_REVISION, counter.mod_revision if counter else 0)


async def start_blockers(store: Store, plan_time: float, *, forced: bool = False) -> list[str]:
    """Return why no drill, or no `forced` drill, can start now. The forecast reports an etcd outage."""
    try:
        await require_can_start(store, plan_time, Actor(name="", reason="", forced=forced))
    except GuardRefused as error:
        return [str(error)]
    except StoreUnavailable:
        pass
    return []


async def entry_at(store: Store, key: str) -> Entry | None:
    return next((entry for entry in (await store.list(key)).entries if entry.key == key), None)


def describe_kill_switch(entry: Entry) -> str:
    """Describe the engaged kill switch. Every value engages it, because it may have been written by hand."""
    stop = decode_entry(entry, DrillKillSwitch)
    attribution = f" by {stop.owner}: {redact_urls(stop.reason)}" if stop is not None else f" ({STOP} is set)"
    return f"all drills are stopped{attribution}; `gtm drill allow` lets them begin again"


def decode_entry[T](entry: Entry | None, record_type: type[T]) -> T | None:
    """Decode an entry. Return None if it is missing or unreadable."""
    if entry is None:
        return None
    return decode_or_none(entry.value, record_type)
