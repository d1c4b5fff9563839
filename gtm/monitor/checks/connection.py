# SPDX-License-Identifier: Apache-2.0
"""One non-blocking TCP or TLS connection of a check.

An asyncio transport costs more CPU and memory per connection, and cannot resume a TLS session.
"""

import asyncio
import errno
import os
import socket
import ssl
from contextlib import suppress

from gtm.monitor.checks.target import CheckFailedError, LocalCheckError
from gtm.monitor.checks.tls_chain import peer_certificates
from gtm.monitor.checks.tls_session import TlsSession, resume_session

CLIENT_CERTIFICATE_REQUIRED = "TLS: the server requires a client certificate"
_READ_BYTES = 4096
_MAX_RECEIVED_BYTES = 256 * 1024
_CERTIFICATE_ALERTS = ("ALERT_CERTIFICATE_REQUIRED", "ALERT_BAD_CERTIFICATE", "ALERT_HANDSHAKE_FAILURE")


class Connection:
    """Connects to an IP address. Methods raise OSError. The caller must call `close`."""

    def __init__(self, address: str, port: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._peer = (address, port)
        self._socket = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        self._received_bytes = 0
        self._waiter: asyncio.Future[None] | None = None
        self._reader_descriptor: int | None = None
        self.first_byte = b""

    @property
    def has_received(self) -> bool:
        """Whether the peer has sent any data during this check."""
        return self._received_bytes > 0

    def is_connected(self) -> bool:
        """Ask the kernel, which completes a TCP handshake even while the event loop is busy."""
        try:
            self._socket.getpeername()
        except OSError:
            return False
        return True

    async def connect(self) -> None:
        """Complete the TCP handshake."""
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        code = self._socket.connect_ex(self._peer)
        if code == errno.ENETUNREACH and self._socket.family == socket.AF_INET6:
            raise LocalCheckError("no IPv6 route")
        if code == errno.EINPROGRESS:
            await self._ready(for_writing=True)
            code = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))

    async def start_tls(
        self, context: ssl.SSLContext, server_name: str, session: TlsSession | None
    ) -> ssl.SSLSocket:
        """Complete the TLS handshake. The result is only for inspecting the session."""
        self._socket = tls = context.wrap_socket(
            self._socket, server_hostname=server_name, do_handshake_on_connect=False
        )
        if session is not None:
            resume_session(tls, session)
        while True:
            try:
                tls.do_handshake()
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
                await self._ready(for_writing=isinstance(error, ssl.SSLWantWriteError))
            except ssl.SSLError as error:
                if session is None:  # An offered session already has the server's certificates.
                    self._raise_if_certificate_required(error)
                raise
            else:
                return tls

    async def send(self, data: bytes) -> None:
        while data:
            try:
                data = data[self._socket.send(data) :]
            except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError) as error:
                await self._ready(for_writing=not isinstance(error, ssl.SSLWantReadError))
            except (ConnectionError, ssl.SSLEOFError):
                if isinstance(self._socket, ssl.SSLSocket):
                    self._read_alert()
                raise

    async def receive(self) -> bytes:
        """Return the next few bytes, or none at the end. Other tasks run first, however fast the peer is."""
        if self._received_bytes > _MAX_RECEIVED_BYTES:
            raise CheckFailedError("response too large")
        if isinstance(self._socket, ssl.SSLSocket) and self._socket.pending():
            await asyncio.sleep(0)
        else:
            await self._ready(for_writing=False)
        while True:
            try:
                data = self._socket.recv(_READ_BYTES)
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
                await self._ready(for_writing=isinstance(error, ssl.SSLWantWriteError))
            except ssl.SSLError as error:
                self._raise_if_certificate_required(error)
                raise
            else:
                self._received_bytes += len(data)
                self.first_byte = self.first_byte or data[:1]
                return data

    def pause(self) -> None:
        """Stay open and idle until the next check."""
        self._stop_reading()
        self._received_bytes = 0
        self._waiter = None

    def close(self) -> None:
        """Close without waiting for the peer."""
        self._stop_reading()
        if isinstance(self._socket, ssl.SSLSocket):
            # Without a close_notify alert, OpenSSL discards the session.
            with suppress(OSError, ValueError):
                self._socket.unwrap()
        self._socket.close()

    def _read_alert(self) -> None:
        """In TLS 1.3, the server rejects a client after the handshake, and may close before the request."""
        try:
            self._socket.recv(1)
        except ssl.SSLError as error:
            self._raise_if_certificate_required(error)

    def _raise_if_certificate_required(self, error: ssl.SSLError) -> None:
        """TLS 1.2 has no alert of its own for this (RFC 5246, 7.4.6).

        A server that has sent its certificate has accepted the client's versions and ciphers, though.
        """
        if (
            isinstance(self._socket, ssl.SSLSocket)
            and (getattr(error, "reason", None) or "").endswith(_CERTIFICATE_ALERTS)
            and peer_certificates(self._socket, is_verified=False)
        ):
            raise CheckFailedError(CLIENT_CERTIFICATE_REQUIRED) from None

    async def _ready(self, *, for_writing: bool) -> None:
        """Wait until the socket is ready. The reader stays registered, which saves system calls."""
        descriptor = self._socket.fileno()
        self._waiter = self._loop.create_future()
        if for_writing:
            self._stop_reading()
            self._loop.add_writer(descriptor, self._wake)
        elif self._reader_descriptor is None:
            self._loop.add_reader(descriptor, self._wake)
            self._reader_descriptor = descriptor
        try:
            await self._waiter
        finally:
            if for_writing:
                self._loop.remove_writer(descriptor)

    def _wake(self) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def _stop_reading(self) -> None:
        if self._reader_descriptor is not None:
            self._loop.remove_reader(self._reader_descriptor)
            self._reader_descriptor = None
