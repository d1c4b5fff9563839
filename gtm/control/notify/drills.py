# SPDX-License-Identifier: Apache-2.0
"""Finds the drills that have ended, from their records in the store."""

import msgspec
from msgspec.structs import replace

from gtm.control.notify.message import Notification, NotificationMessage, distinct_lines, one_line
from gtm.control.notify.records import NotificationCheckpoint, decode
from gtm.drill.records import LOCK, DrillLock, State, report_key, state_key
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.store import keys
from gtm.store.protocol import Store
from gtm.store.ranges import read_entry

_DRILL_ENDED = "drill.ended"
_MAX_PER_READ = 4
_AUDIT_HEAD = keys.audit("_head")


class _DrillVerdict(msgspec.Struct):
    """The part of a drill report that a message quotes."""

    why: str = ""


class DrillResults:
    """Lists the drills only after the audit log has grown, because the end of every drill is audited."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._idle_audit_revisions: list[int] | None = None

    async def read(
        self, notification_head: NotificationCheckpoint, plan_time: float
    ) -> tuple[NotificationCheckpoint, list[NotificationMessage]]:
        """Return a few results that `notification_head` lacks, and the head that includes them."""
        notification_head, messages = await self._read_ended_drills(notification_head)
        lock = decode(await read_entry(self._store, LOCK), DrillLock)
        if lock and lock.expires_at < plan_time and lock.drill != notification_head.lost_drill:
            state = decode(await read_entry(self._store, state_key(lock.drill)), State)
            if state and not state.outcome:
                reason = "Its runner stopped without a report."
                if state.recovery:
                    reason += " The application may remain at the other site; see `gtm recovery status`."
                messages.append(_message(state, "lost", reason))
                notification_head = replace(notification_head, lost_drill=lock.drill)
        return notification_head, messages

    async def _read_ended_drills(
        self, notification_head: NotificationCheckpoint
    ) -> tuple[NotificationCheckpoint, list[NotificationMessage]]:
        store = self._store
        audit_revisions = [
            entry.mod_revision for entry in (await store.list(_AUDIT_HEAD, keys_only=True)).entries
        ]
        if audit_revisions == self._idle_audit_revisions:
            return notification_head, []
        listed = (await store.list(keys.drill(""), keys_only=True)).entries
        newer = [
            entry
            for entry in listed
            if entry.key.endswith("/state") and entry.mod_revision > notification_head.drills_revision
        ]
        messages = []
        for listed_entry in sorted(newer, key=lambda entry: entry.mod_revision):
            entry = await read_entry(store, listed_entry.key)
            state = decode(entry, State)
            if entry and entry.mod_revision == listed_entry.mod_revision and state and state.outcome:
                verdict = decode(await read_entry(store, report_key(state.id)), _DrillVerdict)
                last_event = state.events[-1].what if state.events else ""
                reason = verdict.why if verdict else last_event
                messages.append(_message(state, state.outcome, reason))
                notification_head = replace(notification_head, drills_revision=listed_entry.mod_revision)
                if len(messages) == _MAX_PER_READ:
                    break
        if not messages:
            self._idle_audit_revisions = audit_revisions
        return notification_head, messages


def with_redacted_drill_result(notification: Notification) -> Notification:
    """Earlier releases queued a drill's result with the secrets in its URLs."""
    message = notification.message
    if message.type != _DRILL_ENDED:
        return notification
    summary, *details = map(redact_urls, (message.summary, *message.details))
    return replace(notification, message=replace(message, summary=summary, details=tuple(details)))


def _message(state: State, drill_outcome: str, reason: str) -> NotificationMessage:
    return NotificationMessage(
        type=_DRILL_ENDED,
        summary=one_line(f"Drill {drill_outcome}: {redact_urls(state.title)}"),
        details=distinct_lines(
            [
                redact_urls(reason),
                f"Started by {state.owner}: {redact_urls(state.reason)}",
                f"See `gtm drill report {state.id}`",
            ]
        ),
        name=one_line(state.id),
        outcome=one_line(drill_outcome),
    )
