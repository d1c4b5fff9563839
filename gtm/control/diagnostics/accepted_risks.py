# SPDX-License-Identifier: Apache-2.0
"""Stores which findings of `gtm doctor` the operators have accepted."""

import hashlib
import time
from collections.abc import Mapping, Sequence

import msgspec

from gtm.control.errors import NotFound
from gtm.control.manager import Manager
from gtm.control.writes.transactions import Actor, commit
from gtm.model.accepted_risk import AcceptedRisk
from gtm.store import keys
from gtm.store.codec import decode_or_none
from gtm.store.protocol import Compare, Put, Store

_MAX_ACCEPTED = 200
"""Beyond this, the oldest acceptances end."""
_MAX_TEXT_LENGTH = 500


def risk_name(rule: str, problem: str) -> str:
    """The name depends on the whole finding, so an acceptance never hides a risk that has changed."""
    return f"{rule}-{hashlib.sha256(problem.encode()).hexdigest()[:6]}"


async def read_accepted(store: Store) -> tuple[dict[str, AcceptedRisk], int]:
    """Return the acceptances by name, and their revision. An unreadable record accepts nothing."""
    for entry in (await store.list(keys.ACCEPTED_RISKS)).entries:
        return decode_or_none(entry.value, dict[str, AcceptedRisk]) or {}, entry.mod_revision
    return {}, 0


async def accept_risks(
    manager: Manager, names: Sequence[str], problems: Mapping[str, str], actor: Actor
) -> None:
    """`problems` has the current findings by name. Raises NotFound for any other name."""
    if unknown := [name for name in names if name not in problems]:
        raise NotFound([f"{name[:100]}: there is no such risk; see `gtm doctor`" for name in unknown])
    accepted, revision = await read_accepted(manager.store)
    for name in names:
        accepted[name] = AcceptedRisk(
            name=name,
            what=problems[name][:_MAX_TEXT_LENGTH],
            owner=actor.name,
            reason=actor.reason[:_MAX_TEXT_LENGTH],
            accepted_s=time.time(),
        )
    put = Put(keys.ACCEPTED_RISKS, msgspec.json.encode(dict(list(accepted.items())[-_MAX_ACCEPTED:])))
    details = {"risks": {name: accepted[name].what for name in names}}
    await commit(
        manager.store, manager.world, [Compare(put.key, revision)], [put], actor, "accept-risk", details
    )


async def revoke_risks(manager: Manager, names: Sequence[str], actor: Actor) -> None:
    """Raises NotFound for a risk that is not accepted."""
    accepted, revision = await read_accepted(manager.store)
    if unknown := [name for name in names if name not in accepted]:
        raise NotFound([f"{name[:100]}: this risk is not accepted; see `gtm doctor`" for name in unknown])
    details = {"risks": {name: accepted.pop(name).what for name in set(names)}}
    put = Put(keys.ACCEPTED_RISKS, msgspec.json.encode(accepted))
    await commit(
        manager.store, manager.world, [Compare(put.key, revision)], [put], actor, "revoke-risk", details
    )
