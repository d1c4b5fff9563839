# SPDX-License-Identifier: Apache-2.0
"""Creates bearer tokens, and reads roles and token hashes from the access file, reloading it on change.

Only hashes are stored. A token has 256 random bits, so one round of SHA-256 is enough. Tokens are never
logged.
"""

import hashlib
import re
import secrets
from datetime import UTC, date, datetime, time
from pathlib import Path

import structlog

from gtm.api.roles import AuthMethod, Caller, Role
from gtm.api.settings import AccessFile, caller_with_grants
from gtm.model.errors import ConfigError
from gtm.runtime.files.changes import WatchedFiles
from gtm.settings.load import load_settings

_log = structlog.get_logger()

PREFIX = "gtm_"
"""The prefix of every token, so that secret scanners can find leaks."""

_TOKEN_WITH_EXPIRY = re.compile(rf"{PREFIX}[\w-]{{43}}_(\d{{1,11}})")


def new_token(expires: datetime | None = None) -> tuple[str, str]:
    """Return a new token and its hash for the access file.

    The token carries the time of its expiry, which the hash protects. Its entry in the access file then needs
    only the date.
    """
    token = PREFIX + secrets.token_urlsafe(32)
    if expires is not None:
        token += f"_{int(expires.timestamp())}"
    return token, _hash(token)


class AccessFileWatcher:
    """The current contents of the access file. After an invalid change, the last good version stays in effect
    and the error is reported. Raises ConfigError if the file is invalid at start.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = WatchedFiles(path)
        self._file.needs_reload()
        self._apply(load_settings(AccessFile, path, {}))
        self._load_error = ""

    @property
    def load_error(self) -> str:
        """Why the file's current contents are not in effect, or "" if they are."""
        self._reload_if_changed()
        return self._load_error

    def by_token(self, token: str, today: date) -> Caller | None:
        """Return the token's caller, or None if the token is unknown or has expired.

        `today` is the current time, with its zone. A plain date means the end of that day.
        """
        self._reload_if_changed()
        grant = self._grant_by_hash.get(_hash(token))
        if grant is None:
            return None
        caller, expires = grant
        if expires is not None and _as_instant(today) > _expiry_of(token, expires):
            return None
        return caller

    def by_person(self, person_name: str) -> Caller:
        """Return the caller for a `person` certificate."""
        self._reload_if_changed()
        grant = self._grant_by_person.get(person_name, Role.VIEWER)
        return caller_with_grants(person_name, AuthMethod.CERTIFICATE, [grant])

    def role_of_person(self, person_name: str) -> Role:
        """Return the role of a person who authenticates with a certificate."""
        return self.by_person(person_name).role

    def _apply(self, content: AccessFile) -> None:
        self._grant_by_person = content.people
        self._grant_by_hash = {
            token.sha256: (caller_with_grants(name, AuthMethod.BEARER, [token]), token.expires)
            for name, token in content.tokens.items()
        }

    def _reload_if_changed(self) -> None:
        if not self._file.needs_reload():
            return
        try:
            self._apply(load_settings(AccessFile, self._path, {}))
        except ConfigError as error:
            self._load_error = f"the last good access file stays in effect: {'; '.join(error.faults)}"
            _log.error("access_file_kept", path=str(self._path), faults=error.faults)
        else:
            self._load_error = ""
            _log.info("access_file_read", path=str(self._path), tokens=len(self._grant_by_hash))


def _expiry_of(token: str, stored_expiry: date) -> datetime:
    """The token's own time applies unless an operator has changed the access file's expiry."""
    if match := _TOKEN_WITH_EXPIRY.fullmatch(token):
        exact = datetime.fromtimestamp(int(match[1]), UTC)
        if exact.date() == stored_expiry:
            return exact
    return _as_instant(stored_expiry)


def _as_instant(day_or_time: date) -> datetime:
    return day_or_time if isinstance(day_or_time, datetime) else datetime.combine(day_or_time, time.max, UTC)


def _hash(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()
