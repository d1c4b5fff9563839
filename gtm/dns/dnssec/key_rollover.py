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
from gtm.model.ids import UnixTimeWholeSeconds


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloverDelays:
    """Rollover delays in seconds.

    `key_file_distribution_s` is the time to distribute key files. The TTLs are those of the DNSKEY RRset, any
    record in the zone and the parent's DS. `margin_s` covers secondary lag and clock skew.
    """

    key_file_distribution_s: int = 3600
    dnskey_ttl: int = 3600
    longest_ttl: int = 86400
    ds_ttl: int = 86400
    margin_s: int = 3600


class RolloverStage(StrEnum):
    NONE = "none"
    SPREADING = "spreading"
    OFFERED = "offered"
    SETTLING = "settling"


@dataclass(frozen=True, slots=True)
class RolloverTransition:
    """A stage's exit condition, its effect and the next stage."""

    exit_condition: str
    effect: str
    next_stage: RolloverStage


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
    """The state of a rollover. `stage_ends_at` is None if the stage needs outside action."""

    is_ksk: bool
    stage: RolloverStage
    stage_ends_at: UnixTimeWholeSeconds | None = None

    @property
    def transition(self) -> RolloverTransition | None:
        """The current stage's transition, or None if no rollover is in progress."""
        return STAGES.get((self.is_ksk, self.stage))


def rollover_state(keys: Iterable[ZoneKey], now: float, *, is_ksk: bool) -> RolloverState:
    """Return the rollover state of the KSK (`is_ksk`) or the ZSK."""
    outgoing, incoming = _outgoing_and_incoming(keys, now, is_ksk=is_ksk)
    if not outgoing or incoming is None:
        return RolloverState(is_ksk, RolloverStage.NONE)
    propagated_at = incoming.times.sync_publish if is_ksk else incoming.times.activate
    if propagated_at is not None and propagated_at > now:
        return RolloverState(is_ksk, RolloverStage.SPREADING, propagated_at)
    delete_times = [key.times.delete for key in outgoing]
    if None in delete_times:
        return RolloverState(is_ksk, RolloverStage.OFFERED if is_ksk else RolloverStage.SETTLING)
    return RolloverState(is_ksk, RolloverStage.SETTLING, max(end for end in delete_times if end is not None))


def _outgoing_and_incoming(
    keys: Iterable[ZoneKey], now: float, *, is_ksk: bool
) -> tuple[list[ZoneKey], ZoneKey | None]:
    """Return the outgoing keys that are not yet deleted, and the newest key that stays."""
    present_keys = [key for key in keys if key.is_ksk == is_ksk and phase_of(key, now) is not KeyPhase.GONE]
    staying = [key for key in present_keys if key.times.inactive is None]
    incoming = max(staying, key=lambda key: (key.times.publish or 0, key.times.created), default=None)
    return [key for key in present_keys if key.times.inactive is not None], incoming


def initial_key_times(now: int, delays: RolloverDelays, *, is_ksk: bool) -> KeyTimes:
    """Schedule a zone's first key. It signs at once, and its CDS appears after unsigned answers have expired
    from caches.
    """
    sync_publish = now + delays.longest_ttl + delays.margin_s if is_ksk else None
    return KeyTimes(created=now, publish=now, activate=now, sync_publish=sync_publish)


def start_rollover(
    keys: Sequence[ZoneKey], now: int, delays: RolloverDelays, *, is_ksk: bool
) -> tuple[KeyTimes, Mapping[ZoneKey, KeyTimes]]:
    """Start a rollover. Return the schedule of the new key and of the keys that it replaces.

    Expired keys that still sign are replaced too. A zone without a ZSK gets its first one. Raises ConfigError
    if this role is already rolling over or the zone has no key.
    """
    state = rollover_state(keys, now, is_ksk=is_ksk)
    if state.transition is not None:
        raise ConfigError([f"a rollover is under way and waits for {state.transition.exit_condition}"])
    ksks = [key for key in keys if key.is_ksk]
    if not ksks:
        raise ConfigError(["there is no key to replace; generate one: gtm dns keys generate ZONE --keys DIR"])
    old_keys = [key for key in keys if key.is_ksk == is_ksk and phase_of(key, now) is not KeyPhase.GONE]
    if is_ksk and not old_keys:
        old_keys = [max(ksks, key=lambda key: key.times.delete or 0)]
    publish = now + delays.key_file_distribution_s
    ready_at = publish + delays.dnskey_ttl + delays.margin_s
    if is_ksk:
        new_times = KeyTimes(created=now, publish=publish, activate=publish, sync_publish=ready_at)
        return new_times, {
            key: replace(key.times, inactive=ready_at, sync_delete=ready_at, delete=None) for key in old_keys
        }
    delete_at = ready_at + delays.longest_ttl + delays.margin_s
    new_times = KeyTimes(created=now, publish=publish, activate=ready_at)
    return new_times, {key: replace(key.times, inactive=ready_at, delete=delete_at) for key in old_keys}


def confirm_parent_ds(
    keys: Sequence[ZoneKey], now: int, delays: RolloverDelays, parent_ds_sets: Collection[frozenset[bytes]]
) -> Mapping[ZoneKey, KeyTimes]:
    """Schedule removal of the old KSKs if every parent server has the new DS. Otherwise return {}.

    `parent_ds_sets` holds the DS RDATA from each server.
    """
    if rollover_state(keys, now, is_ksk=True).stage is not RolloverStage.OFFERED:
        return {}
    outgoing, incoming = _outgoing_and_incoming(keys, now, is_ksk=True)
    if (
        incoming is None
        or not parent_ds_sets
        or not all(has_ds(incoming, ds_rdatas) for ds_rdatas in parent_ds_sets)
    ):
        return {}
    return {
        key: replace(key.times, delete=_safe_delete_time(key, now, delays))
        for key in outgoing
        if key.times.delete is None
    }


def _safe_delete_time(key: ZoneKey, now: int, delays: RolloverDelays) -> int:
    """Return the time when the old DS and the key's signatures have expired from all caches."""
    return max(now + delays.ds_ttl, (key.times.inactive or now) + delays.longest_ttl) + delays.margin_s


def has_ds(key: ZoneKey, ds_rdatas: Iterable[bytes]) -> bool:
    """Return whether one of the DS records matches the key. Only SHA-256 and SHA-384 digests can."""
    return any(len(ds) > 4 and ds_rdata(key.zone, key.dnskey, ds[3]) == ds for ds in ds_rdatas)
