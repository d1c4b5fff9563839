# SPDX-License-Identifier: Apache-2.0
"""The HTTP client for notifications and Wasm downloads. It connects only inside the network allow-list."""

import asyncio
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from gtm.model.errors import GtmError
from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.monitor.checks.resolver import BlockingHostLookup, Resolver, system_lookup
from gtm.runtime.files.web_pki import web_pki_context


class HostNotFound(GtmError):
    """The host name does not resolve."""


class HostForbidden(GtmError):
    """No address of the host is inside the allow-list."""


class AllowListClient:
    """Checks the destination of each request. It uses no proxy or cookies, and follows no redirect.

    `make_tls_context` runs once, in a thread, before the first HTTPS request.
    """

    def __init__(
        self,
        allowed_networks: Sequence[str],
        lookup: BlockingHostLookup = system_lookup,
        make_tls_context: Callable[[], ssl.SSLContext] | None = None,
    ) -> None:
        self._allowed_networks = allowed_networks
        self._resolver = Resolver(lookup)
        self._make_tls_context = make_tls_context or web_pki_context
        self._tls_context: ssl.SSLContext | None = None

    @asynccontextmanager
    async def request(
        self, method: str, url: URL, headers: Mapping[str, str], body: bytes | None = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield the response, whose body is not decompressed.

        Raises HostNotFound, HostForbidden and the errors that `describe_client_error` describes.
        """
        addresses = await self._allowed_addresses(url.raw_host or "")
        if url.scheme == "https" and self._tls_context is None:
            self._tls_context = await asyncio.to_thread(self._make_tls_context)
        connector = aiohttp.TCPConnector(
            resolver=PinnedAddressResolver(addresses), ssl=self._tls_context or True
        )
        async with (
            aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
            ) as session,
            session.request(method, url, headers=headers, data=body, allow_redirects=False) as response,
        ):
            yield response

    async def _allowed_addresses(self, host: str) -> list[str]:
        addresses = await self._resolver.lookup(host)
        if not addresses:
            raise HostNotFound(f"{host} does not resolve")
        allowed = [
            address
            for address in addresses
            if why_outside_allow_list(address, self._allowed_networks) is None
        ]
        if not allowed:
            raise HostForbidden(f"{host} is link-local or outside checks.allowed_networks")
        return allowed


class PinnedAddressResolver(AbstractResolver):
    """Gives aiohttp the addresses that passed the allow-list, so that no second lookup can change them."""

    def __init__(self, allowed_addresses: list[str]) -> None:
        self._addresses = allowed_addresses

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for address in self._addresses
        ]

    async def close(self) -> None:
        """There is nothing to release."""


def describe_client_error(error: Exception) -> str:
    """Describe an error without its own text, in which aiohttp repeats the URL."""
    if isinstance(error, TimeoutError):
        return "no response in time"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return "its certificate is not trusted, has expired or has another name"
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, OSError) and error.errno:
        return os.strerror(error.errno).lower()
    return f"the request failed ({type(error).__name__})"
