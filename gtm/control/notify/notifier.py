# SPDX-License-Identifier: Apache-2.0
"""Runs a manager's recorder and senders, and reports the destinations that are behind."""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from prometheus_client import CollectorRegistry, Counter, Gauge

from gtm.control.notify.direct import DirectSender, ListOutage
from gtm.control.notify.recorder import MAX_GROUP_WAITS, ListIncidents, Recorder
from gtm.control.notify.records import CURSORS, DeliveryCursor, decode
from gtm.control.notify.rollouts import replaces_a_run
from gtm.control.notify.sender import Sender
from gtm.control.notify.settings import NotificationSettings
from gtm.control.notify.webhook import NotDelivered, WebhookClient
from gtm.model.errors import ConfigError, StaleWrite, StoreUnavailable
from gtm.model.plan import RoutingPlan
from gtm.model.world import World
from gtm.runtime.retry import Backoff
from gtm.store.leader_election import Election
from gtm.store.protocol import Store

POLL_INTERVAL_S = 0.5
_SET_ASIDE_ALERT_S = 3600.0


class PlannedState(Protocol):
    @property
    def world(self) -> World: ...

    @property
    def plan(self) -> RoutingPlan: ...

    @property
    def settled(self) -> bool:
        """Whether the plan proposes no ledger write."""
        ...


class Notifier:
    """An output of the planner. `publish` only keeps references, so no destination can delay planning.

    `make_election` returns the election for a role. Raises ConfigError if a destination's files are unusable.
    `list_incidents` returns the incidents that this manager's `gtm status` shows.
    """

    def __init__(
        self,
        store: Store,
        settings: NotificationSettings,
        allowed_networks: Sequence[str],
        registry: CollectorRegistry,
        *,
        make_election: Callable[[str], Election],
        is_store_connected: Callable[[], bool],
        manager_name: str = "",
        list_incidents: ListIncidents | None = None,
        sender_name: str = "",
    ) -> None:
        self._store = store
        self._settings = settings
        self._is_connected = is_store_connected
        self._recorder = Recorder(store, settings, manager_name=manager_name, list_incidents=list_incidents)
        self._state: PlannedState | None = None
        self._superseded_states: deque[PlannedState] = deque(maxlen=16)
        """Earlier states with the result of a rollout that the latest state has lost."""
        self.faults: list[str] = []
        """One alert for each destination that fails, whichever manager sends to it."""
        self._outcomes = Counter(
            "gtm_notifications",
            "Messages by result: delivered, failed (attempts), set_aside or dropped. "
            "Dropped messages count when the overflow notice is delivered",
            ["destination", "result"],
            registry=registry,
        )
        self._backlog = Gauge(
            "gtm_notifications_pending",
            "Messages not yet delivered, including dropped ones",
            ["destination"],
            registry=registry,
        )
        self._senders = {}
        self._webhooks: dict[str, WebhookClient] = {}
        for destination in settings.destinations:
            webhook = WebhookClient(destination, allowed_networks, sender_name=sender_name)
            self._webhooks[destination.name] = webhook
            try:
                webhook.read_files()
            except NotDelivered as error:
                raise ConfigError([f"notifications.destinations: {destination.name}: {error}"]) from None
            election = make_election(f"notify-{destination.name}")
            self._senders[destination.name] = Sender(
                store, destination.name, webhook, election, self._outcomes, Backoff(1.0, 60.0)
            )

    def publish(self, cycle: PlannedState) -> None:
        """Take the latest plan."""
        if self._state is not None and replaces_a_run(self._state.world, cycle.world):
            self._superseded_states.append(self._state)
        self._state = cycle

    def loops(self) -> Iterator[tuple[str, Callable[[], Awaitable[None]]]]:
        """Yield the name and entry point of each background task."""
        yield "notification log", self._record
        yield from ((f"notifications to {name}", sender.run) for name, sender in self._senders.items())

    def outage_loops(
        self, list_outage: ListOutage, state_dir: Path
    ) -> Iterator[tuple[str, Callable[[], Awaitable[None]]]]:
        """Yield the background tasks that report an outage of the store."""
        wait_s = self._settings.group_wait
        for name, webhook in self._webhooks.items():
            sender = DirectSender(
                name,
                webhook,
                list_outage,
                self._outcomes,
                state_dir=state_dir,
                wait_s=wait_s,
                quiet_s=MAX_GROUP_WAITS * wait_s,
            )
            yield f"outage notifications to {name}", sender.run

    async def _record(self) -> None:
        while True:
            if self._state is not None and self._is_connected():
                with suppress(StoreUnavailable, StaleWrite):  # the next pass retries, here or elsewhere
                    while self._superseded_states:
                        earlier = self._superseded_states[0]
                        if not await self._recorder.step(earlier.world, earlier.plan, is_plan_settled=False):
                            self._superseded_states.popleft()
                    state = self._state
                    await self._recorder.step(state.world, state.plan, is_plan_settled=state.settled)
                with suppress(StoreUnavailable):
                    await self._check_cursors()
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _check_cursors(self) -> None:
        stored = {entry.key: entry for entry in (await self._store.list(CURSORS)).entries}
        alerts = []
        for name, sender in self._senders.items():
            cursor = decode(stored.get(CURSORS + name), DeliveryCursor) or DeliveryCursor(sequence=0)
            backlog = max(0, self._recorder.sequence - cursor.sequence)
            self._backlog.labels(name).set(backlog)
            sender.note_newest(self._recorder.sequence)
            if backlog:
                sender.wake.set()
            dropped = max(0, backlog - self._settings.max_messages)
            if cursor.error or dropped:
                alerts.append(
                    f"cannot deliver notifications to {name}: {cursor.error or 'it is too slow'}. "
                    f"Waiting: {backlog - dropped}, dropped: {dropped}. Routing is not affected"
                )
            if (set_aside := cursor.set_aside) and time.time() < set_aside.at_s + _SET_ASIDE_ALERT_S:
                alerts.append(
                    f"{name} kept rejecting a notification of type {set_aside.type} ({set_aside.error}). "
                    "Skipped: "
                    f"{set_aside.count}. Later ones are delivered. Fix the receiver, or choose its `events`"
                )
        self.faults = alerts
