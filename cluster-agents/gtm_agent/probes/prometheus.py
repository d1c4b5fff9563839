# SPDX-License-Identifier: Apache-2.0
"""HTTP client for the cluster's Prometheus server.

Only agent.yaml sets the URL. A Service annotation chooses only the query, so it cannot redirect the token.
"""

import asyncio
import os
import ssl
from pathlib import Path

import aiohttp

from gtm.model.document.health_check import require_header_value
from gtm.monitor.checks.secret_files import read_secret
from gtm.runtime.files.changes import Stamp, file_stamp
from gtm.runtime.files.web_pki import web_pki_context
from gtm_agent.probes.prometheus_result import ProbeInconclusive
from gtm_agent.settings import PrometheusSettings

MAX_RESPONSE_BYTES = 1 << 20
_MAX_TOKEN_BYTES = 64 * 1024


class AgentPrometheusClient:
    """Connects on the first query. If `settings` is None, every query raises ProbeInconclusive."""

    def __init__(self, settings: PrometheusSettings | None) -> None:
        self._settings = settings
        self._session: aiohttp.ClientSession | None = None
        self._cached_context: tuple[Stamp, ssl.SSLContext] | None = None

    async def close(self) -> None:
        if self._session:
            await self._session.close()
            self._session = None

    async def query(self, query: str, timeout_s: float) -> tuple[int, bytes]:
        """Return the status and body of an instant query. Raises ProbeInconclusive without a response."""
        if self._settings is None:
            raise ProbeInconclusive("agent.yaml has no prometheus server; set prometheus.url")
        url = f"{self._settings.url.rstrip('/')}/api/v1/query"
        try:
            headers = self._headers(self._settings.token_file)
            tls_context = self._ssl_context(self._settings.ca_file)
            if self._session is None:
                self._session = aiohttp.ClientSession()
            async with (
                asyncio.timeout(timeout_s),
                self._session.post(
                    url, data={"query": query}, headers=headers, ssl=tls_context, allow_redirects=False
                ) as response,
            ):
                body = await response.content.read(MAX_RESPONSE_BYTES)
                while len(body) < MAX_RESPONSE_BYTES and (
                    more := await response.content.read(MAX_RESPONSE_BYTES)
                ):
                    body += more
                return response.status, body
        except TimeoutError as error:
            raise ProbeInconclusive(f"Prometheus: timeout after {timeout_s:g}s") from error
        except (aiohttp.ClientError, OSError) as error:
            raise ProbeInconclusive(f"Prometheus: {_describe_error(error)}") from error

    def _headers(self, token_file: Path | None) -> dict[str, str]:
        """Read the token for each query, because service account tokens rotate hourly."""
        if token_file is None:
            return {}
        try:
            text = require_header_value(read_secret(Path(os.path.realpath(token_file)), _MAX_TOKEN_BYTES))
        except (OSError, ValueError) as error:
            raise ProbeInconclusive(f"prometheus.token_file {token_file}: {_describe_error(error)}") from None
        return {"Authorization": f"Bearer {text}"}

    def _ssl_context(self, ca_file: Path | None) -> ssl.SSLContext | bool:
        if ca_file is None:
            return True
        try:
            stamp = file_stamp(ca_file)
            if self._cached_context is None or self._cached_context[0] != stamp:
                self._cached_context = stamp, web_pki_context(ca_file)
        except OSError as error:
            reason = (
                "is not a PEM file in UTF-8" if isinstance(error, ssl.SSLError) else _describe_error(error)
            )
            raise ProbeInconclusive(f"prometheus.ca_file {ca_file}: {reason}") from None
        return self._cached_context[1]


def _describe_error(error: Exception) -> str:
    """Describe the error without aiohttp's object representations."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        error = error.certificate_error
    elif isinstance(error, aiohttp.ClientConnectorError):
        error = error.os_error
    text = error.strerror if isinstance(error, OSError) else str(error)
    return text or type(error).__name__
