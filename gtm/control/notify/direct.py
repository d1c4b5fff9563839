# SPDX-License-Identifier: Apache-2.0
"""Reports an etcd outage straight to a destination, because the log and the elections need etcd.

Every manager sends its own messages: a duplicate is better than none. A file holds the announced incidents,
so that a manager also resolves them after a restart.
"""

import asyncio
import time
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
import structlog
from prometheus_client import Counter

from gtm.control.notify.incident_messages import bounded, opening_message, resolution_message, with_incidents
from gtm.control.notify.message import Notification, NotificationMessage
from gtm.control.notify.webhook import NotDelivered, WebhookClient
from gtm.model.incident import Incident
from gtm.runtime.files.atomic import replacing, write_file
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import until_tick_s

_POLL_S = 0.5
_log = structlog.get_logger()

ListOutage = Callable[[], Sequence[Incident] | None]
"""Returns the incidents of an outage, nothing while etcd is reachable, or None while that is unclear."""


class DirectSender:
    """Sends a state that has lasted for `wait_s`, and resolves it after `quiet_s` without an incident."""

    def __init__(
        self,
        destination_name: str,
        webhook: WebhookClient,
        list_outage: ListOutage,
        outcome_counter: Counter,
        *,
        state_dir: Path,
        wait_s: float,
        quiet_s: float,
    ) -> None:
        self._name = destination_name
        self._webhook = webhook
        self._list_outage = list_outage
        self._outcomes = outcome_counter
        self._path = state_dir / f"notified-{destination_name}.json"
        self._wait_s = wait_s
        self._quiet_s = quiet_s
        self._announced = self._load()
        self._delivered: object = None
        self._seen: object = None
        self._seen_since_s = 0.0
        self._pending: Notification | None = None

    async def run(self) -> None:
        backoff = Backoff(1.0, 60.0)
        while True:
            try:
                await self.step(time.monotonic())
            except NotDelivered as error:
                self._outcomes.labels(self._name, "failed").inc()
                _log.warning("notification_failed", destination=self._name, error=str(error))
                await backoff.wait(error.retry_after_s)
            else:
                backoff.reset()
                await asyncio.sleep(until_tick_s(_POLL_S))

    async def step(self, now_s: float) -> None:
        """Send a message if one is due. Raises NotDelivered."""
        incidents = self._list_outage()
        if incidents is None:
            self._seen = None
            return
        state = [(incident.id, incident.clusters, incident.next_step) for incident in incidents]
        if state != self._seen:
            # Checks that keep changing must not delay the first message.
            if self._delivered or not (state and self._seen):
                self._seen_since_s = now_s
            self._seen, self._pending = state, None
        lasted_s = now_s - self._seen_since_s
        if incidents and state != self._delivered and lasted_s >= self._wait_s:
            opened = [bounded(incident) for incident in incidents]
            # An attempt that seems to fail may still arrive, so it needs a resolution too.
            await self._save(self._announced | {incident.id: incident for incident in opened})
            await self._send(with_incidents(opening_message(opened), opened=opened))
            self._delivered = state
        elif not incidents and self._announced and lasted_s >= self._quiet_s:
            ended = list(self._announced.values())
            self._delivered = None
            # The old summary names failing sites, which may still be down.
            message = msgspec.structs.replace(
                resolution_message(ended, ()), summary="Resolved: etcd is reachable again"
            )
            await self._send(with_incidents(message, resolved=ended))
            await self._save({})

    async def _send(self, message: NotificationMessage) -> None:
        """Make one attempt. A retry has the same ID."""
        self._pending = self._pending or Notification(
            id=f"msg_{uuid.uuid4().hex}", at_s=round(time.time(), 3), message=message
        )
        if self._webhook.wants(self._pending):
            await self._webhook.send(self._pending)
            self._outcomes.labels(self._name, "delivered").inc()
        self._pending = None

    def _load(self) -> dict[str, Incident]:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=dict[str, Incident])
        except OSError, ValueError, msgspec.DecodeError:
            return {}

    async def _save(self, announced: dict[str, Incident]) -> None:
        """A full disk must not stop the message, so an error is only logged."""
        self._announced = announced
        try:
            await asyncio.to_thread(_replace_file, self._path, msgspec.json.encode(announced))
        except OSError as error:
            _log.warning("notification_state_not_saved", path=str(self._path), reason=str(error))


def _replace_file(path: Path, content: bytes) -> None:
    with replacing(path, f"{path.stem}.new") as temporary:
        write_file(temporary, content, fsync=False)
