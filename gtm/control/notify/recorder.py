# SPDX-License-Identifier: Apache-2.0
"""Appends decisions to the notification log. Every manager does this; compare-and-swap picks one writer.

A change is stored as soon as it is seen and becomes a message later, so waiting for the rest of its group
cannot lose it.
"""

import asyncio
import time
import uuid
from collections.abc import Awaitable, Callable, Sequence

import msgspec
import structlog
from msgspec.structs import replace

from gtm.control.notify.active_clusters import active_cluster_changes
from gtm.control.notify.conditions import FleetAlertConditions, take_cluster_messages, track_conditions
from gtm.control.notify.drills import DrillResults
from gtm.control.notify.incidents import IncidentAnnouncer, is_confirmed
from gtm.control.notify.message import Notification, NotificationMessage
from gtm.control.notify.records import (
    CURSORS,
    HEAD,
    INCIDENTS,
    LOG,
    DeliveryCursor,
    NotificationCheckpoint,
    OpenIncident,
    OpenIncidents,
    decode,
    log_key,
    pack_condition_state,
    sequence_of,
    unpack_condition_state,
)
from gtm.control.notify.rollouts import last_events, rollout_results
from gtm.control.notify.secondaries import secondary_changes
from gtm.control.notify.settings import NotificationSettings
from gtm.model.ids import Position
from gtm.model.incident import Incident
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.store.protocol import Compare, Delete, Put, Store
from gtm.store.ranges import read_entry

MAX_GROUP_WAITS = 12
_MESSAGES_PER_WRITE, _DELETES_PER_WRITE = 4, 64
_LIST_EVERY_S, _LIST_REST_FACTOR = 2.0, 20
"""Between messages, listing the incidents takes at most a twentieth of the time."""
_log = structlog.get_logger()

ListIncidents = Callable[[], Awaitable[Sequence[Incident]]]
"""Returns the incidents of a manager's latest state."""


class Recorder:
    """One manager's writer of the log. `monotonic_clock` times only waits, on this machine.

    `manager_name` is the name of the manager's heartbeat. Without `list_incidents`, no incident is recorded.
    """

    def __init__(
        self,
        store: Store,
        settings: NotificationSettings,
        monotonic_clock: Callable[[], float] = time.monotonic,
        *,
        manager_name: str = "",
        list_incidents: ListIncidents | None = None,
    ) -> None:
        self._store = store
        self._settings = settings
        self._clock = monotonic_clock
        self._drills = DrillResults(store)
        self._list_incidents = list_incidents
        self._list_again_at = 0.0
        self._announcer = IncidentAnnouncer(
            manager_name, settings.group_wait, MAX_GROUP_WAITS * settings.group_wait
        )
        self._incidents: dict[str, OpenIncident] = {}
        self._head: NotificationCheckpoint | None = None
        self._head_revision = 0
        self._changes = FleetAlertConditions(plan_time=0.0)
        self._unchanged_inputs: tuple[object, ...] = ()
        self._groups: dict[str, tuple[list[object], float, float]] = {}
        """By cluster: its waiting changes, and when the first and the last of them were seen."""

    @property
    def sequence(self) -> int:
        """The number of the newest log entry."""
        return self._head.sequence if self._head else 0

    async def step(self, world: World, plan: RoutingPlan, *, is_plan_settled: bool = True) -> bool:
        """Record what is new, and return whether anything was. Raises StaleWrite and StoreUnavailable.

        While the plan is not settled, more of a failure may still reach the ledger, so groups wait.
        """
        before = await self._read_head(world)
        head, messages = await self._drills.read(before, world.clock)
        changes = self._changes
        incidents = self._incidents
        if world.position > head.position:
            inputs = (changes, world.service_ledgers, world.documents)
            if list(map(id, inputs)) != list(map(id, self._unchanged_inputs)):
                changes = await asyncio.to_thread(track_conditions, changes, world, plan)
                self._unchanged_inputs = inputs if changes is self._changes else ()
        if world.position >= head.position:
            rollouts, results = rollout_results(head.rollouts, world)
            secondaries, alerts = secondary_changes(head.secondaries or (), world)
            active, moves = active_cluster_changes(head.active_clusters or {}, world)
            messages += [*results, *alerts, *moves]
            if active != (head.active_clusters or {}):
                head = replace(head, position=world.position, active_clusters=active or msgspec.UNSET)
            if changes is not self._changes or rollouts != head.rollouts or alerts:
                head = replace(
                    head, position=world.position, rollouts=rollouts, secondaries=secondaries or msgspec.UNSET
                )
            for cluster in self._due_clusters(changes, is_plan_settled=is_plan_settled):
                if len(messages) < _MESSAGES_PER_WRITE:
                    changes, cluster_messages = take_cluster_messages(changes, cluster, plan)
                    messages += cluster_messages
            incidents, messages = await self._add_incidents(
                world, changes, messages, is_plan_settled=is_plan_settled
            )
        if changes is self._changes and head == before and incidents == self._incidents and not messages:
            return False
        await self._append(head, changes, incidents, messages)
        return True

    async def _add_incidents(
        self,
        world: World,
        condition_state: FleetAlertConditions,
        messages: list[NotificationMessage],
        *,
        is_plan_settled: bool,
    ) -> tuple[dict[str, OpenIncident], list[NotificationMessage]]:
        began_s = self._clock()
        if self._list_incidents is None or (began_s < self._list_again_at and not messages):
            return self._incidents, messages
        current = [incident for incident in await self._list_incidents() if is_confirmed(incident, world)]
        now = self._clock()
        pause_s = min(_LIST_EVERY_S, self._settings.group_wait)
        rest_s = min(_LIST_REST_FACTOR * (now - began_s), MAX_GROUP_WAITS / 2 * self._settings.group_wait)
        self._list_again_at = now + max(pause_s, rest_s)
        return self._announcer.step(
            self._incidents,
            current,
            messages,
            heartbeats=world.heartbeats,
            clusters_with_pending_message=condition_state.unreported_by_cluster().keys(),
            is_plan_settled=is_plan_settled,
            monotonic_s=now,
        )

    def _due_clusters(self, condition_state: FleetAlertConditions, *, is_plan_settled: bool) -> list[str]:
        now = self._clock()
        wait_s = self._settings.group_wait
        groups = {}
        for cluster, content in condition_state.unreported_by_cluster().items():
            previous_content, first_seen, last_seen = self._groups.get(cluster, (None, now, now))
            groups[cluster] = (content, first_seen, last_seen if previous_content == content else now)
        self._groups = groups
        return [
            cluster
            for cluster, (_, first_seen, last_seen) in groups.items()
            if (is_plan_settled and now >= last_seen + wait_s) or now >= first_seen + MAX_GROUP_WAITS * wait_s
        ]

    async def _append(
        self,
        head: NotificationCheckpoint,
        condition_state: FleetAlertConditions,
        incidents: dict[str, OpenIncident],
        messages: list[NotificationMessage],
    ) -> None:
        operations: list[Put | Delete] = []
        for number, message in enumerate(messages, head.sequence + 1):
            entry = Notification(id=f"msg_{uuid.uuid4().hex}", at_s=round(time.time(), 3), message=message)
            operations.append(Put(log_key(number), msgspec.json.encode(entry)))
        stored = await asyncio.to_thread(pack_condition_state, condition_state)
        head = replace(head, sequence=head.sequence + len(messages), changes=stored)
        if messages and (last_expired_sequence := head.sequence - self._settings.max_messages) > 0:
            oldest = (await self._store.list(LOG, limit=_DELETES_PER_WRITE, keys_only=True)).entries
            operations += [
                Delete(log_entry.key)
                for log_entry in oldest
                if sequence_of(log_entry) <= last_expired_sequence
            ]
        if incidents != self._incidents:
            record = OpenIncidents(entries=tuple(incidents.values()))
            operations.append(Put(INCIDENTS, msgspec.json.encode(record)))
        operations.append(Put(HEAD, msgspec.json.encode(head)))
        committed = await self._store.commit([Compare(HEAD, self._head_revision)], operations)
        self._head = head
        self._changes = condition_state
        self._head_revision = committed.revision
        self._incidents = incidents
        waiting = condition_state.unreported_by_cluster()
        self._groups = {cluster: group for cluster, group in self._groups.items() if cluster in waiting}
        for message in messages:
            _log.info("notification_recorded", type=message.type, summary=message.summary)

    async def _read_head(self, world: World) -> NotificationCheckpoint:
        """Return the stored head. Create it if needed, with a cursor for each destination that has none."""
        listing = await self._store.list(HEAD, keys_only=True)
        if self._head and [entry.mod_revision for entry in listing.entries] == [self._head_revision]:
            return self._head
        entry = await read_entry(self._store, HEAD)
        head = decode(entry, NotificationCheckpoint)
        revision = entry.mod_revision if entry else 0
        cursors = {entry.key: entry for entry in (await self._store.list(CURSORS)).entries}
        puts = []
        if head is None:
            logged = (await self._store.list(LOG, keys_only=True)).entries
            delivered = (
                cursor.sequence for entry in cursors.values() if (cursor := decode(entry, DeliveryCursor))
            )
            head = NotificationCheckpoint(
                sequence=max([0, *map(sequence_of, logged), *delivered]),
                position=Position(world.position.epoch, world.position.revision - 1),
                changes=pack_condition_state(FleetAlertConditions(plan_time=world.clock)),
                rollouts=last_events(world),
                drills_revision=listing.revision,
            )
            puts.append(Put(HEAD, msgspec.json.encode(head)))
        cursor_keys = (CURSORS + destination.name for destination in self._settings.destinations)
        new_cursors = [
            Put(key, msgspec.json.encode(DeliveryCursor(sequence=head.sequence)))
            for key in cursor_keys
            if key not in cursors
        ]
        if puts or new_cursors:
            compares = [Compare(HEAD, revision), *(Compare(put.key, 0) for put in new_cursors)]
            committed = await self._store.commit(compares, [*puts, *new_cursors])
            revision = committed.revision if puts else revision
        changes = await asyncio.to_thread(unpack_condition_state, head.changes)
        record = decode(await read_entry(self._store, INCIDENTS), OpenIncidents) or OpenIncidents()
        self._incidents = {entry.incident.id: entry for entry in record.entries}
        self._head = head
        self._changes = changes
        self._head_revision = revision
        return head
