# SPDX-License-Identifier: Apache-2.0
"""Probes a public listener over a kept TLS connection, without hiding that new connections fail.

Gateways do not resume sessions, and a kept connection outlives a listener that is full or has lost its
certificate. So each probe also opens a connection, and has the listener do its part of a handshake. This
process skips its own part, which costs more CPU than the rest of a probe.
"""

import asyncio
import ssl
import time
from contextlib import closing, suppress
from functools import cache
from typing import NamedTuple

from gtm.checks.connection import Connection
from gtm.checks.target import CheckFailedError
from gtm.model.errors import WireError
from gtm.witness.http_probe import _MAX_HEAD_BYTES, HANDSHAKE_EVERY_S, PublicProbe, request_readiness

_HANDSHAKE_RECORD = b"\x16"
_SERVER_HELLO_DONE = b"\x0e\x00\x00\x00"
"""The message that follows the server's certificate and signed key exchange (RFC 5246 section 7.4.5)."""


class _Session(NamedTuple):
    stream: tuple[asyncio.StreamReader, asyncio.StreamWriter]
    certificate: bytes


class _KeptSessionProbe(PublicProbe):
    """Probes an IP address. After anything unexpected, the same probe falls back to a full handshake.

    Both attempts share one timeout, so this probe suits only nearby listeners.
    """

    def __init__(self, address: str, port: int, max_age_s: float = HANDSHAKE_EVERY_S) -> None:
        super().__init__(address, port)
        self._max_age_s = max_age_s
        self._session: _Session | None = None
        self._next_session_at = 0.0
        """When the session expires. A failed one is not replaced sooner, in case the next fails too."""

    def close(self) -> None:
        super().close()
        if self._session:
            self._session.stream[1].transport.abort()
            self._session = None

    async def _probe(self) -> float:
        if (session := self._session) and time.monotonic() < self._next_session_at:
            with suppress(OSError, EOFError, WireError, CheckFailedError):
                if await self._presents(session.certificate) and not session.stream[1].is_closing():
                    return await request_readiness(session.stream, self._address)
        self._session = None
        try:
            return await super()._probe()
        finally:
            if session:  # closing it sooner would make room in a listener that is full
                session.stream[1].transport.abort()

    async def _presents(self, certificate: bytes) -> bool:
        """Return whether the listener starts a handshake with this certificate on a new connection."""
        with closing(Connection(self._address, self._port)) as connection:
            await connection.connect()
            await connection.send(_client_hello())
            received = b""
            while not received.endswith(_SERVER_HELLO_DONE):
                data = await connection.receive()
                received += data
                if not data or not received.startswith(_HANDSHAKE_RECORD):
                    return False
        return certificate in received

    async def _probe_once(self, context: ssl.SSLContext | None) -> float:
        if context is None or time.monotonic() < self._next_session_at:
            return await super()._probe_once(context)
        stream = await asyncio.open_connection(self._address, self._port, ssl=context, limit=_MAX_HEAD_BYTES)
        try:
            tls = stream[1].get_extra_info("ssl_object")
            elapsed_s = await request_readiness(stream, self._address)
            self._next_session_at = time.monotonic() + self._max_age_s
            self._session = _Session(stream, tls.getpeercert(binary_form=True))
        finally:
            if self._session is None:
                stream[1].transport.abort()
        return elapsed_s


@cache
def _client_hello() -> bytes:
    """Offer TLS 1.2, whose server handshake is readable. No keys are derived, so the bytes can be reused."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    return outgoing.read()
