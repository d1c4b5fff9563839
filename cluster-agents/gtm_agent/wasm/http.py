# SPDX-License-Identifier: Apache-2.0
"""Makes HTTP GET requests within a size limit and the network allow-list. It uses no proxy.

Errors name only the host, because a redirect's URL can contain a signature.
"""

import ssl
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path

import aiohttp
from yarl import URL

from gtm.model.errors import GtmError
from gtm.monitor.checks.http_client import AllowListClient, HostForbidden, HostNotFound, describe_client_error
from gtm.runtime.files.web_pki import web_pki_context

_MAX_REDIRECTS = 5
_REDIRECTS = frozenset({301, 302, 303, 307, 308})


class FetchError(GtmError):
    """A module cannot be fetched or is invalid."""


class Unauthorized(FetchError):
    """The server responded with 401. `challenge` is its WWW-Authenticate header."""

    def __init__(self, host: str, challenge: str) -> None:
        super().__init__(f"{host} requires credentials")
        self.challenge = challenge


class Downloader:
    """An HTTP client that checks the destination of every request, including each redirect."""

    def __init__(self, allowed_networks: Sequence[str], ca_file: Path | None) -> None:
        self._ca_file = ca_file
        self._client = AllowListClient(allowed_networks, make_tls_context=self._tls_context)

    async def get(
        self, start_url: str, max_bytes: int, *, accept_header: str = "*/*", bearer_token: str = ""
    ) -> bytes:
        """Return a response body of at most `max_bytes` bytes. Raises FetchError."""
        host = "the server"
        try:
            url = first_url = URL(start_url, encoded=True)
            for _ in range(_MAX_REDIRECTS + 1):
                host = url.raw_host or ""
                headers = {"accept": accept_header, "accept-encoding": "identity"}
                if bearer_token and url.origin() == first_url.origin():
                    headers["authorization"] = f"Bearer {bearer_token}"
                result = await self._request(url, headers, max_bytes)
                if isinstance(result, bytes):
                    return result
                if result.scheme not in {"https", url.scheme}:
                    raise FetchError(f"{host} redirects to a URL that is not https")
                url = result
        except (HostNotFound, HostForbidden) as error:
            raise FetchError(str(error)) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise FetchError(f"{host}: {describe_client_error(error)}") from None
        raise FetchError(f"{host} redirects more than {_MAX_REDIRECTS} times")

    def _tls_context(self) -> ssl.SSLContext:
        context = web_pki_context()
        if self._ca_file:
            try:
                context.load_verify_locations(self._ca_file)
            except OSError:
                raise FetchError("wasm.ca_file is not a readable file of PEM certificates") from None
        return context

    async def _request(self, url: URL, headers: dict[str, str], max_bytes: int) -> bytes | URL:
        """Return the body, or the target of a redirect."""
        host = url.raw_host or ""
        async with self._client.request("GET", url, headers) as response:
            if response.status in _REDIRECTS and "location" in response.headers:
                return url.join(URL(response.headers["location"], encoded=True))
            if response.status == HTTPStatus.UNAUTHORIZED:
                raise Unauthorized(host, response.headers.get("www-authenticate", ""))
            if response.status != HTTPStatus.OK:
                raise FetchError(f"{host} responded with status {response.status}")
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if max(len(body), response.content_length or 0) > max_bytes:
                    raise FetchError(f"the response of {host} is larger than the limit of {max_bytes} bytes")
            return bytes(body)
