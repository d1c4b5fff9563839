# SPDX-License-Identifier: Apache-2.0
"""The TCP and TLS client of all health checks and probes.

An asyncio transport costs more CPU and memory per connection, and cannot resume a TLS session.
Each flight of TLS records leaves in one write, so the socket needs no TCP_NODELAY.
"""

import asyncio
import errno
import os
import socket
import ssl
import struct
from contextlib import ExitStack, closing, suppress

from gtm.model.syntax.ip_prefix import is_address
from gtm.monitor.checks.target import CheckFailedError, LocalCheckError
from gtm.monitor.checks.tls_chain import peer_certificates

CLIENT_CERTIFICATE_REQUIRED = "TLS: the server requires a valid client certificate"
_READ_BYTES = 4096
_MAX_RECEIVED_BYTES = 256 * 1024
_CERTIFICATE_ALERTS = ("ALERT_CERTIFICATE_REQUIRED", "ALERT_BAD_CERTIFICATE", "ALERT_HANDSHAKE_FAILURE")
_NO_LINGER = struct.pack("ii", 1, 0)


class Connection:
    """Connects to an IP address. Methods raise OSError. The caller must call `close`.

    With `closes_with_reset`, the local port is free at once, instead of after a minute in TIME_WAIT.
    """

    def __init__(self, address: str, port: int, *, closes_with_reset: bool = False) -> None:
        self._loop = asyncio.get_running_loop()
        self._peer = (address, port)
        self.socket = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        self.socket.setblocking(False)
        if closes_with_reset:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self._tls: ssl.SSLObject | None = None
        self._received_bytes = 0
        self._waiter: asyncio.Future[None] | None = None
        self._is_reading = False
        self.first_byte = b""

    @property
    def has_received(self) -> bool:
        """Whether the peer has sent any data during this check."""
        return self._received_bytes > 0

    def is_connected(self) -> bool:
        """Ask the kernel, which completes a TCP handshake even while the event loop is busy."""
        try:
            self.socket.getpeername()
        except OSError:
            return False
        return True

    async def connect(self) -> None:
        """Complete the TCP handshake."""
        code = self.socket.connect_ex(self._peer)
        if code == errno.ENETUNREACH and self.socket.family == socket.AF_INET6:
            raise LocalCheckError("no IPv6 route")
        if code == errno.EINPROGRESS:
            await self._ready(for_writing=True)
            code = self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))

    async def start_tls(
        self, context: ssl.SSLContext, server_name: str | None, session: ssl.SSLSession | None = None
    ) -> ssl.SSLObject:
        """Make the TLS handshake, whose last message leaves with the first `send`, `receive` or `close`.

        The result is only for inspecting the session.
        """
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = tls = context.wrap_bio(self._incoming, self._outgoing, False, server_name, session)
        while True:
            try:
                tls.do_handshake()
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError as error:
                if session is None:  # An offered session already has the server's certificates.
                    _raise_if_certificate_required(tls, error)
                raise
            else:
                return tls
            await self._exchange_records()

    async def send(self, data: bytes) -> None:
        if self._tls:
            if data:
                self._tls.write(data)
            data = self._outgoing.read()
        await self._write(data)

    async def receive(self) -> bytes:
        """Return the next few bytes, or none at the end. Other tasks run first, however fast the peer is."""
        if self._received_bytes > _MAX_RECEIVED_BYTES:
            raise CheckFailedError("response too large")
        data = await (self._decrypt(self._tls) if self._tls else self._read())
        self._received_bytes += len(data)
        self.first_byte = self.first_byte or data[:1]
        return data

    def pause(self) -> None:
        """Stay open and idle until the next probe."""
        self._stop_reading()
        self._received_bytes = 0

    def close(self) -> None:
        """Close without waiting for the peer."""
        self._stop_reading()
        if self._tls:
            # Without a close_notify alert, OpenSSL discards the session.
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            with suppress(OSError):
                self.socket.send(self._outgoing.read())
        self.socket.close()

    async def _decrypt(self, tls: ssl.SSLObject) -> bytes:
        if tls.pending() or self._incoming.pending:
            await asyncio.sleep(0)
        elif not self._incoming.eof:
            await self._exchange_records()
        while True:
            try:
                return tls.read(_READ_BYTES)
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLEOFError, ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLError as error:  # In TLS 1.3, a server rejects a client after the handshake.
                _raise_if_certificate_required(tls, error)
                raise
            await self._exchange_records()

    async def _exchange_records(self) -> None:
        await self._write(self._outgoing.read())
        if data := await self._read(4 * _READ_BYTES):
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    async def _write(self, data: bytes) -> None:
        while data:
            try:
                data = data[self.socket.send(data) :]
            except BlockingIOError:
                await self._ready(for_writing=True)

    async def _read(self, max_bytes: int = _READ_BYTES) -> bytes:
        while True:
            await self._ready(for_writing=False)
            try:
                return self.socket.recv(max_bytes)
            except BlockingIOError:
                continue

    async def _ready(self, *, for_writing: bool) -> None:
        """Wait until the socket is ready. The reader stays registered, which saves system calls."""
        descriptor = self.socket.fileno()
        self._waiter = self._loop.create_future()
        if for_writing:
            self._stop_reading()
            self._loop.add_writer(descriptor, self._wake)
        elif not self._is_reading:
            self._loop.add_reader(descriptor, self._wake)
            self._is_reading = True
        try:
            await self._waiter
        finally:
            if for_writing:
                self._loop.remove_writer(descriptor)

    def _wake(self) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def _stop_reading(self) -> None:
        if self._is_reading:
            self._loop.remove_reader(self.socket.fileno())
            self._is_reading = False


async def connect_to_host(host: str, port: int) -> Connection:
    """Connect to the first address of a host that accepts. Raises OSError or LocalCheckError."""
    addresses = [host]
    if not is_address(host):
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        addresses = [str(entry[4][0]) for entry in found]
    for address in addresses[:-1]:
        with suppress(OSError, LocalCheckError):
            return await _connect_to_address(address, port)
    return await _connect_to_address(addresses[-1], port)


async def _connect_to_address(address: str, port: int) -> Connection:
    with ExitStack() as on_failure:
        connection = on_failure.enter_context(closing(Connection(address, port)))
        await connection.connect()
        on_failure.pop_all()
    return connection


def _raise_if_certificate_required(tls: ssl.SSLObject, error: ssl.SSLError) -> None:
    """TLS 1.2 has no alert of its own for this (RFC 5246, 7.4.6).

    A server that has sent its certificate has accepted the client's versions and ciphers, though.
    """
    is_alert = (getattr(error, "reason", None) or "").endswith(_CERTIFICATE_ALERTS)
    if is_alert and peer_certificates(tls, is_verified=False):
        raise CheckFailedError(CLIENT_CERTIFICATE_REQUIRED) from None
