# SPDX-License-Identifier: Apache-2.0
"""Fetches a federated trust bundle from its bundle endpoint, with limits on time, size and redirects.

The configured profile (https_web or https_spiffe) is never inferred from the URL, and there is no fallback to
the other profile. gtm.federation.refresh_schedule decides whether to store the result.
"""

import asyncio
import re
import ssl
from dataclasses import dataclass
from urllib.parse import urljoin

import aiohttp

from gtm.federation.bundle import MAX_DOCUMENT_BYTES, parse_bundle
from gtm.identity.mtls.ssl_context import bundle_endpoint_context
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.trust_bundle import MAX_REFRESH_S, Bundle
from gtm.model.errors import GtmError, WireError
from gtm.runtime.files.web_pki import web_pki_context
from gtm.runtime.retry import parse_retry_after

TIMEOUT_S = 10.0
MAX_REDIRECTS = 3
_HTTPS_URL = re.compile(r"https://[^/@\s]+(/\S*)?")
_REDIRECT_STATUSES = {301, 302, 303, 307, 308}


class FetchFailed(GtmError):
    """A bundle could not be fetched. The message gives the URL and the reason."""

    def __init__(self, *args: object, retry_after_s: float | None = None) -> None:
        super().__init__(*args)
        self.retry_after_s = retry_after_s


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleEndpointConfig:
    """A bundle endpoint's configuration. The profile is https_spiffe if `spiffe_id` is set, or https_web."""

    trust_domain: str
    url: str
    spiffe_id: SpiffeId | None = None
    follow_redirects: bool = True


async def fetch_bundle(
    endpoint: BundleEndpointConfig,
    server_trust_bundle: Bundle | None = None,
    *,
    web_context: ssl.SSLContext | None = None,
    timeout_s: float = TIMEOUT_S,
) -> Bundle:
    """Fetch the endpoint's current bundle. Raises FetchFailed.

    https_spiffe requires `server_trust_bundle`, the current bundle of the trust domain in the endpoint's
    SPIFFE ID. `web_context` is the TLS context for https_web; the default uses the system's trust store.
    """
    context = _context(endpoint, server_trust_bundle, web_context)
    url = endpoint.url
    try:
        async with asyncio.timeout(timeout_s):
            body = await _read(endpoint, context)
        return parse_bundle(body, endpoint.trust_domain)
    except FetchFailed:
        raise
    except TimeoutError as error:
        raise FetchFailed(f"{url}: no complete response within {timeout_s:g} s") from error
    except (aiohttp.ClientError, OSError, ValueError, WireError) as error:
        raise FetchFailed(f"{url}: {_describe_error(error)}") from error


def _context(
    endpoint: BundleEndpointConfig, server_trust_bundle: Bundle | None, web_context: ssl.SSLContext | None
) -> ssl.SSLContext:
    if endpoint.spiffe_id is None:
        return web_context or web_pki_context()
    domain = endpoint.spiffe_id.trust_domain
    if (
        server_trust_bundle is None
        or server_trust_bundle.trust_domain != domain
        or server_trust_bundle.trusts_nobody
    ):
        raise FetchFailed(
            f"{endpoint.url}: no bundle for {domain} to authenticate the endpoint with; set `spec.bundle`"
        )
    return bundle_endpoint_context(server_trust_bundle, endpoint.spiffe_id)


async def _read(endpoint: BundleEndpointConfig, context: ssl.SSLContext) -> bytes:
    """Return the response body. Redirects are authenticated in the same way and are not cached."""
    url = endpoint.url
    connector = aiohttp.TCPConnector(ssl=context, force_close=True)
    # Disable compression to rule out decompression bombs.
    headers = {"Accept": "application/json", "Accept-Encoding": "identity"}
    async with aiohttp.ClientSession(
        connector=connector, headers=headers, auto_decompress=False, cookie_jar=aiohttp.DummyCookieJar()
    ) as session:
        for _ in range(MAX_REDIRECTS + 1):
            async with session.get(url, allow_redirects=False) as response:
                if response.status == 200:
                    return await _read_limited_body(response)
                if response.status not in _REDIRECT_STATUSES:
                    delay_s = parse_retry_after(response.headers.get("Retry-After"), limit_s=MAX_REFRESH_S)
                    raise FetchFailed(f"{url}: HTTP {response.status}", retry_after_s=delay_s)
                url = _redirect_target(endpoint, url, response.headers.get("Location", ""))
    raise FetchFailed(f"{endpoint.url}: more than {MAX_REDIRECTS} redirects")


async def _read_limited_body(response: aiohttp.ClientResponse) -> bytes:
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > MAX_DOCUMENT_BYTES:
            raise FetchFailed(f"{response.url}: the response is larger than {MAX_DOCUMENT_BYTES} bytes")
    return bytes(body)


def _redirect_target(endpoint: BundleEndpointConfig, url: str, location_header: str) -> str:
    if not endpoint.follow_redirects:
        raise FetchFailed(f"{url}: redirects, but the Federation does not allow redirects")
    target = urljoin(url, location_header)
    if not location_header or not _HTTPS_URL.fullmatch(target):
        raise FetchFailed(f"{url}: redirects to {target[:200]!r}, which is not a plain https URL")
    return target


def _describe_error(error: BaseException) -> str:
    """Describe an error in one clause, preferring an underlying certificate verification error."""
    causes = [error]
    while (cause := causes[-1].__cause__ or causes[-1].__context__) is not None and cause not in causes:
        causes.append(cause)
    for cause in reversed(causes):
        if isinstance(cause, ssl.SSLCertVerificationError):
            reason = getattr(cause, "verify_message", "") or (cause.args[-1] if cause.args else "")
            return f"certificate verification failed: {reason}"
    return str(error) or type(error).__name__
