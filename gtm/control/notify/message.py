# SPDX-License-Identifier: Apache-2.0
"""A notification, its two request bodies and its Standard Webhooks signature. Pure."""

import base64
import hmac
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

import msgspec

from gtm.model.ids import UnixTime
from gtm.model.incident import Incident

MAX_TEXT = 500
EVENT_TYPES = (
    *("cluster.failover", "cluster.recovered", "cluster.impaired", "cluster.unimpaired"),
    "cluster.activated",
    *("address.failed", "address.recovered", "secondary.failed", "secondary.recovered"),
    *("rollout.ended", "rollout.awaiting_approval", "drill.ended", "notifications.dropped"),
    *("incident.opened", "incident.resolved"),
)
_SLACK_ENTITIES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;"})
_BARE_MARKUP = re.compile(r"(?<!\w)@(?=\w)|\](?=\()")
"""Mentions and Markdown links, which Slack-compatible servers act on even without angle brackets."""


class NotificationMessage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a notification says. `services` may list fewer than `service_count`."""

    type: str
    summary: str
    details: tuple[str, ...] = ()
    cluster: str = ""
    services: tuple[str, ...] = ()
    service_count: int = 0
    name: str = ""
    """The rollout's name, the drill's ID or the secondary's address."""
    outcome: str = ""
    """The rollout's phase or the drill's outcome. Empty for other messages."""
    dropped: int = 0
    """The number of notifications that were dropped before delivery."""
    incidents: tuple[Incident, ...] = ()
    """The incidents of `gtm status` whose start this message reports."""
    resolved_incidents: tuple[Incident, ...] = ()
    """The incidents whose end this message reports, in the words that announced them."""

    @property
    def event_types(self) -> list[str]:
        """The types that select this message: its own, and those of the messages that it replaces."""
        implied = {"incident.opened": self.incidents, "incident.resolved": self.resolved_incidents}
        return [self.type, *(event_type for event_type, incidents in implied.items() if incidents)]


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """`notifications/log/<sequence>`: a message with the ID and Unix time that every attempt repeats."""

    id: str
    at_s: UnixTime
    message: NotificationMessage


def one_line(text: str) -> str:
    """Return text as one printable line of bounded length, so that it cannot imitate another line."""
    line = " ".join(
        "".join(character if character.isprintable() else " " for character in text[: 2 * MAX_TEXT]).split()
    )
    return line if len(line) <= MAX_TEXT else line[: MAX_TEXT - 1] + "…"


def distinct_lines(candidate_lines: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct texts that are not empty, each as one line."""
    return tuple(dict.fromkeys(filter(None, map(one_line, candidate_lines))))


def webhook_body(notification: Notification, sender_name: str = "") -> bytes:
    """Return the payload that Standard Webhooks recommends: `type`, `timestamp` and `data`."""
    data = msgspec.to_builtins(notification.message) | ({"sender": sender_name} if sender_name else {})
    timestamp = datetime.fromtimestamp(round(notification.at_s), UTC)
    return msgspec.json.encode({"type": data.pop("type"), "timestamp": timestamp, "data": data})


def slack_body(notification: Notification, sender_name: str = "") -> bytes:
    """Return a Slack message in which no text is a mention, a disguised link or formatting."""
    message = notification.message
    timestamp = datetime.fromtimestamp(round(notification.at_s), UTC)
    footer = f"{timestamp:%Y-%m-%d %H:%M:%S} UTC" + (f", from {sender_name}" if sender_name else "")
    text = "\n".join((message.summary, *message.details, footer))
    text = _BARE_MARKUP.sub("\\g<0>\N{ZERO WIDTH SPACE}", text).translate(_SLACK_ENTITIES)
    return msgspec.json.encode({"text": text, "mrkdwn": False, "unfurl_links": False, "unfurl_media": False})


def parse_webhook_secrets(text: str) -> list[bytes]:
    """Return the keys in a secret file. Raises ValueError, whose message never contains the text."""
    try:
        encoded = [word.removeprefix("whsec_").rstrip("=") for word in text.split()]
        keys = [base64.b64decode(word + "=" * (-len(word) % 4), validate=True) for word in encoded]
    except ValueError:
        keys = []
    if not keys or min(map(len, keys)) < 24:
        raise ValueError("each line must be whsec_ and at least 24 random bytes in base64")
    return keys


def signed_headers(
    message_id: str, now_s: float, body: bytes, signing_keys: Sequence[bytes]
) -> dict[str, str]:
    """Return the Standard Webhooks headers of one attempt, with one signature for each secret."""
    headers = {"webhook-id": message_id, "webhook-timestamp": str(int(now_s))}
    content = f"{message_id}.{int(now_s)}.".encode() + body
    if digests := [base64.b64encode(hmac.digest(key, content, "sha256")).decode() for key in signing_keys]:
        headers["webhook-signature"] = " ".join(f"v1,{digest}" for digest in digests)
    return headers
