# SPDX-License-Identifier: Apache-2.0
"""Makes one delivery attempt over HTTP. No error that leaves this module contains a URL or a secret."""

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import aiohttp
from yarl import URL

from gtm.control.notify.message import (
    Notification,
    parse_webhook_secrets,
    signed_headers,
    slack_body,
    webhook_body,
)
from gtm.control.notify.settings import DestinationSettings, url_host
from gtm.model.errors import GtmError
from gtm.monitor.checks.http_client import AllowListClient, HostForbidden, HostNotFound, describe_client_error
from gtm.monitor.checks.resolver import BlockingHostLookup, system_lookup
from gtm.runtime.files.encoding import decode_text
from gtm.runtime.retry import parse_retry_after

MAX_RETRY_AFTER_S = 3600.0
_REJECTIONS = frozenset({400, 409, 413, 422})
"""The statuses that can concern one message. All others concern the destination or its credentials."""
_MAX_FILE_BYTES = 16 * 1024


class NotDelivered(GtmError):
    """An attempt failed. If the destination has not `responded`, another manager may have more success."""

    def __init__(
        self, reason: str, *, got_response: bool = False, retry_after_s: float | None = None
    ) -> None:
        super().__init__(reason)
        self.responded = got_response
        self.retry_after_s = retry_after_s


class Rejected(NotDelivered):
    """The response blames the message, so the destination may accept another one."""


class WebhookClient:
    """The HTTP client of one destination. It uses no proxy and follows no redirect."""

    def __init__(
        self,
        settings: DestinationSettings,
        allowed_networks: Sequence[str],
        lookup: BlockingHostLookup = system_lookup,
        *,
        sender_name: str = "",
    ) -> None:
        self._sender_name = sender_name
        self._settings = settings
        self._client = AllowListClient(allowed_networks, lookup)

    def wants(self, notification: Notification) -> bool:
        """Return whether the destination has chosen this notification's type."""
        return any(map(self._settings.wants, notification.message.event_types))

    def read_files(self) -> tuple[str, list[bytes]]:
        """Return the URL and the signing keys. Raises NotDelivered."""
        settings = self._settings
        url = (
            _read_setting_file("url_file", settings.url_file, _validated_webhook_url)
            if settings.url_file
            else settings.url or ""
        )
        secrets = (
            _read_setting_file("secret_file", settings.secret_file, parse_webhook_secrets)
            if settings.secret_file
            else []
        )
        return url, secrets

    async def send(self, notification: Notification) -> None:
        """Return once the destination has responded with 2xx. Raises NotDelivered."""
        url, secrets = self.read_files()
        render = slack_body if self._settings.format == "slack" else webhook_body
        body = render(notification, self._sender_name)
        headers = signed_headers(notification.id, time.time(), body, secrets)
        try:
            async with asyncio.timeout(self._settings.timeout):
                status, retry_after = await self._post(url, body, headers)
        except HostNotFound:
            raise NotDelivered("its host name does not resolve") from None
        except HostForbidden:
            raise NotDelivered("its address is link-local or outside checks.allowed_networks") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise NotDelivered(describe_client_error(error)) from None
        if not 200 <= status < 300:
            error_class = Rejected if status in _REJECTIONS else NotDelivered
            raise error_class(
                f"status {status}" + ("; redirects are not followed" if 300 <= status < 400 else ""),
                got_response=True,
                retry_after_s=parse_retry_after(retry_after, limit_s=MAX_RETRY_AFTER_S),
            )

    async def _post(self, url: str, body: bytes, headers: dict[str, str]) -> tuple[int, str | None]:
        headers = headers | {"content-type": "application/json", "user-agent": "gtm"}
        async with self._client.request("POST", URL(url), headers, body) as response:
            return response.status, response.headers.get("Retry-After")


def _validated_webhook_url(text: str) -> str:
    url_host(text)
    return text


def _read_setting_file[T](setting_name: str, path: Path, parse: Callable[[str], T]) -> T:
    """Parse a small file. Errors omit the path, because a secret may have been pasted in its place."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            content = os.read(descriptor, _MAX_FILE_BYTES + 1)
        finally:
            os.close(descriptor)
        if len(content) > _MAX_FILE_BYTES:
            raise ValueError(f"is larger than {_MAX_FILE_BYTES // 1024} KiB")
        return parse(decode_text(content).strip())
    except OSError as error:
        raise NotDelivered(f"{setting_name}: {error.strerror}") from None
    except UnicodeError:
        raise NotDelivered(f"{setting_name}: is not UTF-8 text") from None
    except ValueError as error:
        raise NotDelivered(f"{setting_name}: {error}") from None
