# SPDX-License-Identifier: Apache-2.0
"""The key rollover state machine. Pure.

A ZSK uses pre-publication (RFC 6781 section 4.1.1.1). A KSK uses double signatures until all parent servers
have the new DS (section 4.1.2). The stage follows from the key files and the clock, so all servers agree on
it, even after a restart.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from gtm.dns.dnssec.key_timing import KeyPhase, KeyTimes, ZoneKey, phase_of
from gtm.dns.dnssec.records import ds_rdata
from gtm.model.errors import ConfigError


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloverDelays:
    """Rollover delays in seconds. `lead` is the time to distribute key files. The TTLs are those of the
    DNSKEY RRset, any record in the zone and the parent's DS. `margin` covers secondary lag and clock skew.
    """

    lead: int = 3600
    key_ttl: int = 3600
    longest_ttl: int = 86400
    ds_ttl: int = 86400
    margin: int = 3600


class RolloverStage(StrEnum):
    NONE = "none"
    SPREADING = "spreading"
    OFFERED = "offered"
    SETTLING = "settling"


@dataclass(frozen=True, slots=True)
class RolloverTransition:
    """A stage's exit condition, its effect and the next stage."""

    waits_for: str
    then: str
    after: RolloverStage


STAGES: Mapping[tuple[bool, RolloverStage], RolloverTransition] = {
    (False, RolloverStage.SPREADING): RolloverTransition(
        "the old DNSKEY RRset to expire from caches", "the new ZSK signs, and the old ZSK stays published",
        RolloverStage.SETTLING,
    ),
    (False, RolloverStage.SETTLING): RolloverTransition(
        "the old key's signatures to expire from caches", "the old key is removed", RolloverStage.NONE,
    ),
    (True, RolloverStage.SPREADING): RolloverTransition(
        "the old DNSKEY RRset to expire from caches", "CDS and CDNSKEY ask the parent for the new DS",
        RolloverStage.OFFERED,
    ),
    (True, RolloverStage.OFFERED): RolloverTransition(
        "the parent to have the new DS on all its servers", "removal of the old key is scheduled",
        RolloverStage.SETTLING,
    ),
    (True, RolloverStage.SETTLING): RolloverTransition(
        "the old DS and the old key's signatures to expire from caches", "the old key is removed",
        RolloverStage.NONE,
    ),
}  # fmt: skip
"""Transitions, indexed by SEP flag and stage."""


@dataclass(frozen=True, slots=True)
class RolloverState:
    """The state of a rollover. `until` is the end of the stage, or None if it needs outside action."""

    entry: bool
    stage: RolloverStage
    until: int | None = None

    @property
    def row(self) -> RolloverTransition | None:
        """The current stage's transition, or None if no rollover is in progress."""
        return STAGES.get((self.entry, self.stage))


def rollover_state(keys: Iterable[ZoneKey], now: float, *, entry: bool) -> RolloverState:
    """Return the rollover state of the KSK (`entry`) or the ZSK."""
    outgoing, incoming = _outgoing_and_incoming(keys, now, entry=entry)
    if not outgoing or incoming is None:
        return RolloverState(entry, RolloverStage.NONE)
    propagated_at = incoming.times.offer if entry else incoming.times.activate
    if propagated_at is not None and propagated_at > now:
        return RolloverState(entry, RolloverStage.SPREADING, propagated_at)
    delete_times = [key.times.delete for key in outgoing]
    if None in delete_times:
        return RolloverState(entry, RolloverStage.OFFERED if entry else RolloverStage.SETTLING)
    return RolloverState(entry, RolloverStage.SETTLING, max(end for end in delete_times if end is not None))


def _outgoing_and_incoming(
    keys: Iterable[ZoneKey], now: float, *, entry: bool
) -> tuple[list[ZoneKey], ZoneKey | None]:
    """Return the outgoing keys that are not yet deleted, and the newest key that stays."""
    present_keys = [key for key in keys if key.entry == entry and phase_of(key, now) is not KeyPhase.GONE]
    staying = [key for key in present_keys if key.times.inactive is None]
    incoming = max(staying, key=lambda key: (key.times.publish or 0, key.times.created), default=None)
    return [key for key in present_keys if key.times.inactive is not None], incoming


def initial_key_times(now: int, waits: RolloverDelays, *, entry: bool) -> KeyTimes:
    """Schedule a zone's first key. It signs at once, and its CDS appears after unsigned answers have expired
    from caches.
    """
    sync_publish = now + waits.longest_ttl + waits.margin if entry else None
    return KeyTimes(created=now, publish=now, activate=now, offer=sync_publish)


def start_rollover(
    keys: Sequence[ZoneKey], now: int, waits: RolloverDelays, *, entry: bool
) -> tuple[KeyTimes, Mapping[ZoneKey, KeyTimes]]:
    """Start a rollover. Return the schedule of the new key and of the keys that it replaces.

    Expired keys that still sign are replaced too. A zone without a ZSK gets its first one. Raises ConfigError
    if this role is already rolling over or the zone has no key.
    """
    state = rollover_state(keys, now, entry=entry)
    if state.row is not None:
        raise ConfigError([f"a rollover is under way and waits for {state.row.waits_for}"])
    ksks = [key for key in keys if key.entry]
    if not ksks:
        raise ConfigError(["there is no key to replace; make one: gtm dns keys generate ZONE --keys DIR"])
    old_keys = [key for key in keys if key.entry == entry and phase_of(key, now) is not KeyPhase.GONE]
    if entry and not old_keys:
        old_keys = [max(ksks, key=lambda key: key.times.delete or 0)]
    publish = now + waits.lead
    ready_at = publish + waits.key_ttl + waits.margin
    if entry:
        new_times = KeyTimes(created=now, publish=publish, activate=publish, offer=ready_at)
        return new_times, {
            key: replace(key.times, inactive=ready_at, withdraw=ready_at, delete=None) for key in old_keys
        }
    delete_at = ready_at + waits.longest_ttl + waits.margin
    new_times = KeyTimes(created=now, publish=publish, activate=ready_at)
    return new_times, {key: replace(key.times, inactive=ready_at, delete=delete_at) for key in old_keys}


def confirm_parent_ds(
    keys: Sequence[ZoneKey], now: int, waits: RolloverDelays, at_parent: Collection[frozenset[bytes]]
) -> Mapping[ZoneKey, KeyTimes]:
    """Schedule removal of the old KSKs if every parent server has the new DS. Otherwise return {}.

    `at_parent` holds the DS RDATA from each server.
    """
    if rollover_state(keys, now, entry=True).stage is not RolloverStage.OFFERED:
        return {}
    outgoing, incoming = _outgoing_and_incoming(keys, now, entry=True)
    if incoming is None or not at_parent or not all(has_ds(incoming, ds_rdatas) for ds_rdatas in at_parent):
        return {}
    return {
        key: replace(key.times, delete=_last_use(key, now, waits))
        for key in outgoing
        if key.times.delete is None
    }


def _last_use(key: ZoneKey, now: int, delays: RolloverDelays) -> int:
    """Return the time when the old DS and the key's signatures have expired from all caches."""
    return max(now + delays.ds_ttl, (key.times.inactive or now) + delays.longest_ttl) + delays.margin


def has_ds(key: ZoneKey, found: Iterable[bytes]) -> bool:
    """Return whether one of the DS records matches the key, with any digest type."""
    return any(len(ds) > 4 and ds_rdata(key.zone, key.dnskey, ds[3]) == ds for ds in found)
