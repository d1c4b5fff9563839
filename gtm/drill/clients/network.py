# SPDX-License-Identifier: Apache-2.0
"""Sends a probe to one address, with the URL's Host and SNI.

Teams choose the addresses, and managers run scheduled drills. So every address passes an allow list, and a
result keeps only a status or an error class.
"""

import asyncio
import re
import socket
import ssl
import time
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import aiohttp
from yarl import URL

from gtm.drill.clients.plan import MAX_REQUESTS_PER_S
from gtm.model.document.drill_plan import HttpProvider, ProbePart
from gtm.model.syntax.ip_prefix import is_address
from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.monitor.checks.content_encoding import BodyDecoder
from gtm.monitor.checks.http import find_in_body
from gtm.monitor.checks.http_client import describe_client_error
from gtm.monitor.checks.resolver import RESOLVE_TIMEOUT_S, Resolver
from gtm.monitor.checks.secret_files import SecretFiles
from gtm.monitor.checks.target import CheckFailedError, LocalCheckError
from gtm.monitor.checks.tls import browser_context
from gtm.xds.resources.names import CLUSTER_HEADER

_MAX_BODY_BYTES = 1024 * 1024
_CLUSTER_NAME = re.compile(r"[a-z0-9-]{1,63}")


class ProbeResult(NamedTuple):
    """`error` is empty on success. `status` is 0 without a response, and `cluster` is from its header."""

    error: str = ""
    status: int = 0
    cluster: str = ""
    has_connected: bool = True

    @property
    def is_rate_limited(self) -> bool:
        return bool(self.error) and self.status == HTTPStatus.TOO_MANY_REQUESTS


class ClientNetwork:
    """The connections and host name lookups of one drill's clients."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        allowed_networks: Sequence[str] | None,
        cluster_names: Collection[str],
        secrets_dir: Path | None = None,
        requests_per_second: float = MAX_REQUESTS_PER_S,
    ) -> None:
        self._session = session
        self._allowed_networks = allowed_networks
        self._cluster_names = cluster_names
        self._resolver = Resolver()
        self._secrets = SecretFiles(secrets_dir)
        self._tls_contexts: dict[str | None, ssl.SSLContext] = {}
        self._interval_s = 1 / requests_per_second
        self._next_turn_at = 0.0
        self._turns = asyncio.Lock()

    async def wait_for_turn(self) -> None:
        """Keep the requests that follow no schedule within the drill's rate."""
        async with self._turns:
            await asyncio.sleep(self._next_turn_at - time.monotonic())
            self._next_turn_at = time.monotonic() + self._interval_s

    async def setup_error(self, probe: ProbePart) -> str:
        """Return why this machine cannot send a probe, such as a missing secret file."""
        try:
            self._secret_headers(http_provider(probe))
            await self._tls_context(http_provider(probe))
        except LocalCheckError as error:
            return f"{probe.name}: {error}"
        return ""

    def _secret_headers(self, provider: HttpProvider) -> dict[str, str]:
        headers = provider.secret_headers or ()
        return {header.name: header.prefix + self._secrets.read(header.value_file) for header in headers}

    async def _tls_context(self, provider: HttpProvider) -> ssl.SSLContext | None:
        if not provider.url.startswith("https://"):
            return None
        ca = None
        if tls := provider.tls:
            ca = self._secrets.read_ca(tls.ca_file) if tls.ca_file else tls.ca
        if ca not in self._tls_contexts:
            self._tls_contexts[ca] = await asyncio.to_thread(browser_context, ca)
        return self._tls_contexts[ca]

    def why_forbidden(self, address: str) -> str | None:
        """Return why clients must not contact an address. On a user's machine, there is no allow list."""
        if self._allowed_networks is None:
            return None
        return why_outside_allow_list(address, self._allowed_networks)

    async def resolve(self, host: str) -> list[str]:
        """Return a host's addresses from the system resolver, or none if the lookup fails."""
        if is_address(host):
            return [host]
        try:
            async with asyncio.timeout(RESOLVE_TIMEOUT_S):
                return await self._resolver.lookup(host) or []
        except TimeoutError:
            return []

    async def canonical_names(self, host: str) -> list[str]:
        """Return the names in a host's CNAME chain, or none if the lookup fails."""
        if is_address(host):
            return []
        try:
            async with asyncio.timeout(RESOLVE_TIMEOUT_S):
                return await Resolver(_cname_chain).lookup(host) or []
        except TimeoutError:
            return []

    async def connection_error(self, address: str, port: int, timeout_s: float) -> str:
        """Open and close a TCP connection. Return the error class, or an empty string."""
        if reason := self.why_forbidden(address):
            return reason
        try:
            async with asyncio.timeout(timeout_s):
                _, writer = await asyncio.open_connection(address, port)
        except OSError as error:
            return describe_client_error(error)
        writer.close()
        return ""

    async def certificate_error(self, probe: ProbePart, address: str, port: int, host: str) -> str:
        """Make only a TLS handshake for `host`. Return the error class, or an empty string."""
        if reason := self.why_forbidden(address):
            return reason
        provider = http_provider(probe)
        try:
            context = await self._tls_context(provider)
            async with asyncio.timeout(provider.timeout):
                _, writer = await asyncio.open_connection(address, port, ssl=context, server_hostname=host)
        except ssl.SSLCertVerificationError:
            return "its certificate is not trusted, has expired or has another name"
        except LocalCheckError as error:
            return str(error)
        except OSError as error:
            return describe_client_error(error)
        writer.transport.abort()
        return ""

    async def send(self, probe: ProbePart, address: str, port: int | None = None) -> ProbeResult:
        """Send the probe's request over a new connection to `address`, by default at the URL's port."""
        if reason := self.why_forbidden(address):
            return ProbeResult(reason, has_connected=False)
        provider = http_provider(probe)
        try:
            url = URL(provider.url)
            headers = provider.headers | self._secret_headers(provider)
            given = {name.lower() for name in headers}
            # A body match can decode only these encodings.
            defaults = {"Host": url.host_port_subcomponent or "", "Accept-Encoding": "gzip, deflate"}
            expected = probe.tolerance if isinstance(probe.tolerance, tuple) else (int(probe.tolerance),)
            async with self._session.get(
                url.with_host(address).with_port(port or url.port),
                headers=headers
                | {name: value for name, value in defaults.items() if name.lower() not in given},
                ssl=await self._tls_context(provider) or True,
                server_hostname=(url.raw_host or "").removesuffix(".") if url.scheme == "https" else None,
                timeout=aiohttp.ClientTimeout(total=provider.timeout),
                allow_redirects=False,
            ) as response:
                failure = "" if response.status in expected else f"HTTP {response.status}"
                failure = failure or await _body_error(response, provider.expect_body)
                await _discard_body(response)
        except LocalCheckError as error:
            return ProbeResult(str(error))
        except (aiohttp.ClientError, OSError, ValueError) as error:
            is_refused = isinstance(error, aiohttp.ClientConnectorError)
            has_connected = not is_refused or isinstance(error, aiohttp.ClientSSLError)
            return ProbeResult(describe_client_error(error), has_connected=has_connected)
        cluster = response.headers.get(CLUSTER_HEADER, "")
        is_cluster = (
            cluster in self._cluster_names if self._cluster_names else _CLUSTER_NAME.fullmatch(cluster)
        )
        return ProbeResult(failure, response.status, cluster if is_cluster else "")


@asynccontextmanager
async def open_client_network(
    allowed_networks: Sequence[str] | None = None,
    cluster_names: Collection[str] = (),
    secrets_dir: Path | None = None,
    requests_per_second: float = MAX_REQUESTS_PER_S,
) -> AsyncIterator[ClientNetwork]:
    """The clients keep no connections or cookies, so each request goes where DNS sends it."""
    connector = aiohttp.TCPConnector(force_close=True, limit=0)
    async with aiohttp.ClientSession(
        connector=connector, cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
    ) as session:
        yield ClientNetwork(session, allowed_networks, cluster_names, secrets_dir, requests_per_second)


def http_provider(probe: ProbePart) -> HttpProvider:
    assert isinstance(probe.provider, HttpProvider)
    return probe.provider


def has_route(address: str) -> bool:
    """Return whether this machine has a route to an address. Connecting a UDP socket sends nothing."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.connect((address, 9))
    except OSError:
        return False
    return True


def _cname_chain(host: str) -> list[str]:
    """getaddrinfo gives only the chain's last name, and gethostbyname_ex works only for IPv4."""
    names: list[str] = []
    with suppress(OSError, UnicodeError):
        last_name, aliases, _ = socket.gethostbyname_ex(host)
        names += [*aliases, last_name]
    with suppress(OSError, UnicodeError):
        names = names or [entry[3] for entry in socket.getaddrinfo(host, None, flags=socket.AI_CANONNAME)]
    return [name.lower().removesuffix(".") for name in names if name]


async def _body_error(response: aiohttp.ClientResponse, expected_text: str | None) -> str:
    if expected_text is None:
        return ""
    try:
        decoder = BodyDecoder(response.headers.get("Content-Encoding", "").encode(errors="replace"))
        await find_in_body(response.content.readany, decoder, expected_text.encode())
    except CheckFailedError as error:
        return str(error)
    return ""


async def _discard_body(response: aiohttp.ClientResponse) -> None:
    """Read the start of the body, because a server may also hang after its headers."""
    size = 0
    while size < _MAX_BODY_BYTES and (chunk := await response.content.readany()):
        size += len(chunk)
