# SPDX-License-Identifier: Apache-2.0
"""Leader election: the leader holds `elections/<role>`, a leased key acquired with compare-and-swap.

A process considers itself the leader only while it holds the key, and stops before its lease can expire, even
if it was paused or partitioned. Another process takes over when the leader resigns or dies. Elections are
only for work that must run once; routing never depends on them.
"""

import asyncio
import random
import time
import uuid
from contextlib import suppress

import structlog
from prometheus_client import CollectorRegistry, Gauge

from gtm.model.errors import StaleWrite, StoreUnavailable
from gtm.runtime.waiting import wait_for_event
from gtm.store import codec, keys
from gtm.store.codec import LeaderRecord
from gtm.store.protocol import Compare, Entry, Put, Store

_log = structlog.get_logger()
LEASE_S = 9
_MAX_NOTES = 20
_MAX_NOTE_LENGTH = 1000


def leading_gauge(registry: CollectorRegistry) -> Gauge:
    """Create the gauge that all elections of a process share."""
    return Gauge(
        "gtm_election_leading", "1 while this process is the leader for a role", ["role"], registry=registry
    )


class Election:
    """One process's candidacy for a role. Start `run`, and check `leading` before each leader-only action."""

    def __init__(
        self, store: Store, role: str, candidate_name: str, leader_gauge: Gauge, *, lease_s: int = LEASE_S
    ) -> None:
        self.role = role
        self.holder: LeaderRecord | None = None
        """The last known leader."""
        self.changed = asyncio.Event()
        """Set when a `step` changes `leading`. The waiter clears it."""
        self._store = store
        self._name = candidate_name
        self._lease_s = lease_s
        self._instance = uuid.uuid4().hex
        self._key = keys.election(role)
        self._lease_id = 0
        self._leader_until_s = 0.0
        self._notes: tuple[str, ...] = ()
        self._notes_changed = asyncio.Event()
        leader_gauge.labels(role).set_function(lambda: float(self.leading))

    @property
    def leading(self) -> bool:
        """Whether this process is certainly the leader, by the local monotonic clock."""
        return time.monotonic() < self._leader_until_s

    def publish_notes(self, *alerts: str) -> None:
        """Share these lines with other processes while leading. Only the first 20 are stored."""
        truncated = tuple(note[:_MAX_NOTE_LENGTH] for note in alerts[:_MAX_NOTES])
        if truncated != self._notes:
            self._notes = truncated
            self._notes_changed.set()

    async def run(self) -> None:
        """Campaign until cancelled, then resign so that the next leader need not wait for the lease."""
        try:
            while True:
                with suppress(StoreUnavailable):  # `leading` expires by itself
                    await self.step()
                await wait_for_event(self._notes_changed, self._lease_s / 3 * random.uniform(0.8, 1.0))  # noqa: S311
                self._notes_changed.clear()
        finally:
            await self._resign()

    async def step(self) -> bool:
        """Renew or acquire leadership, and return whether this process leads. Raises StoreUnavailable."""
        was_leader = self.leading
        started_s = time.monotonic()
        is_leader = await self._renew() or await self._acquire()
        # Use only two thirds of the lease, to allow for request latency and clock drift.
        self._leader_until_s = started_s + self._lease_s * 2 / 3 if is_leader else 0.0
        if was_leader != self.leading:
            self.changed.set()
            _log.info("role_taken" if is_leader else "role_lost", role=self.role, name=self._name)
        return is_leader

    async def _renew(self) -> bool:
        if not self._lease_id or not await self._store.keep_alive(self._lease_id):
            self._lease_id = 0
            return False
        entry = await self._entry()
        leader = _decode_leader(entry)
        if entry is None or leader is None or leader.instance != self._instance:
            await self._revoke_lease()
            return False
        return await self._write(entry.mod_revision) if leader.notes != self._notes else True

    async def _acquire(self) -> bool:
        entry = await self._entry()
        self.holder = _decode_leader(entry)
        if entry is not None and entry.lease:
            return False
        # Overwrite a key without a lease: it was written by hand and would block the election forever.
        self._lease_id = await self._store.grant(self._lease_s)
        return await self._write(entry.mod_revision if entry else 0)

    async def _write(self, expected_revision: int) -> bool:
        record = LeaderRecord(name=self._name, instance=self._instance, notes=self._notes)
        try:
            await self._store.commit(
                [Compare(self._key, expected_revision)],
                [Put(self._key, codec.encode(record), self._lease_id)],
            )
        except StaleWrite:
            await self._revoke_lease()
            return False
        self.holder = record
        return True

    async def _entry(self) -> Entry | None:
        listing = await self._store.list(self._key)
        return next((entry for entry in listing.entries if entry.key == self._key), None)

    async def _revoke_lease(self) -> None:
        lease, self._lease_id = self._lease_id, 0
        if lease:
            with suppress(StoreUnavailable):  # the lease expires by itself
                await self._store.revoke(lease)

    async def _resign(self) -> None:
        self._leader_until_s = 0.0
        with suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                await self._revoke_lease()


def _decode_leader(entry: Entry | None) -> LeaderRecord | None:
    """Decode the leader. An unreadable value gives None, but still holds the role until its lease expires."""
    return codec.decode_if_valid(entry, LeaderRecord)
