# SPDX-License-Identifier: Apache-2.0
"""The `notifications` section of the settings of a manager and of `gtm up`."""

from fnmatch import fnmatchcase
from typing import Literal, Self
from urllib.parse import urlsplit

from pydantic import Field, field_validator, model_validator

from gtm.control.notify.message import EVENT_TYPES
from gtm.model.document_base import Label
from gtm.model.syntax.quantity import Duration
from gtm.settings.base import SettingsPart
from gtm.settings.sections import SettingsRelativePath


def url_host(url: str) -> str:
    """Return the host of an HTTP URL. Raises ValueError, whose message never contains the URL."""
    try:
        parts = urlsplit(url)
        is_valid = (
            parts.scheme in {"http", "https"} and parts.port != 0 and url.isprintable() and " " not in url
        )
    except ValueError:
        is_valid = False
    if not is_valid or not parts.hostname:
        raise ValueError("must be one URL that starts with https:// or http://")
    return parts.hostname


class DestinationSettings(SettingsPart):
    """One receiver of notifications. Its files are read again for every attempt."""

    name: Label
    """Identifies the destination in alerts, metrics and the store. Use the same name on every manager."""
    format: Literal["webhook", "slack"] = "webhook"
    """`webhook` sends gtm's JSON. `slack` sends the text of a Slack incoming webhook."""
    url: str | None = None
    """The URL, if it is not secret."""
    url_file: SettingsRelativePath | None = None
    """File with the URL. Required for `slack`, because whoever knows that URL can post."""
    secret_file: SettingsRelativePath | None = None
    """File with the signing secret, as `whsec_<base64>`, or with several on separate lines. Required for
    `webhook`.
    """
    timeout: Duration = Field(default=15.0, gt=0, le=60)
    """Time limit for one attempt."""
    events: tuple[str, ...] = Field(default=("*",), min_length=1)
    """The event types to send, such as `cluster.failover` or `rollout.*`. `notifications.dropped` is always
    sent.
    """

    def wants(self, event_type: str) -> bool:
        """Return whether the destination gets messages of this type."""
        return any(fnmatchcase(event_type, pattern) for pattern in (*self.events, "notifications.dropped"))

    @field_validator("events")
    @classmethod
    def _known_events(cls, patterns: tuple[str, ...]) -> tuple[str, ...]:
        for pattern in patterns:
            if not any(fnmatchcase(event_type, pattern) for event_type in EVENT_TYPES):
                raise ValueError(f"{pattern!r} matches no event type; the types are {', '.join(EVENT_TYPES)}")
        return patterns

    @field_validator("url")
    @classmethod
    def _public_url(cls, url: str | None) -> str | None:
        if url is not None and (url_host(url) == "hooks.slack.com" or "@" in urlsplit(url).netloc):
            raise ValueError("contains a credential; put the URL in a file and set url_file")
        return url

    @model_validator(mode="after")
    def _complete(self) -> Self:
        if self.format == "slack" and self.url_file is None:
            raise ValueError("url_file: is missing; a Slack URL is a secret, so it must be in a file")
        if (self.url is None) == (self.url_file is None):
            raise ValueError("url: set either url or url_file")
        if self.format == "webhook" and self.secret_file is None:
            raise ValueError("secret_file: is missing; create one with `openssl rand -base64 32`")
        return self


class NotificationSettings(SettingsPart):
    """Notifications of incidents, failovers, rollouts and drills (docs/operations/monitor.md)."""

    destinations: tuple[DestinationSettings, ...] = Field(default=(), max_length=16)
    """The receivers. They must be inside `checks.allowed_networks`. Without any, nothing is recorded."""
    group_wait: Duration = Field(default=5.0, gt=0, le=300)
    """How long a cluster must have no further change before its changes become a message. A cluster that
    keeps changing is reported after 12 times this duration. An incident is reported once it has lasted for
    this duration, and is resolved once it has been absent for 12 times as long.
    """
    max_messages: int = Field(default=1000, ge=20, le=10_000)
    """Messages kept in the store. A destination that falls further behind misses the oldest."""

    @field_validator("destinations")
    @classmethod
    def _unique(cls, destinations: tuple[DestinationSettings, ...]) -> tuple[DestinationSettings, ...]:
        if len({destination.name for destination in destinations}) != len(destinations):
            raise ValueError("two destinations have the same name")
        return destinations
