# SPDX-License-Identifier: Apache-2.0
"""A TCP backend that sends its name and then echoes its input."""

import asyncio
import contextlib
import ssl
from typing import Self


class TcpBackend:
    """`connections` counts the accepted connections. With TLS, it counts completed handshakes."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.connections = 0
        self.address, self.port = "", 0
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.StreamWriter] = set()

    async def start(
        self, address: str = "127.0.0.1", port: int = 0, tls: ssl.SSLContext | None = None
    ) -> Self:
        """Listen, in plaintext unless `tls` is given. Port 0 picks a free port."""
        self._server = await asyncio.start_server(self._serve, address, port, ssl=tls)
        self.address, self.port = self._server.sockets[0].getsockname()[:2]
        return self

    async def close(self) -> None:
        """Stop listening and drop every connection."""
        if self._server is None:
            return
        self._server.close()
        for writer in self._open:
            writer.transport.abort()
        await self._server.wait_closed()
        self._server = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self._open.add(writer)
        with contextlib.suppress(ConnectionError), contextlib.closing(writer):
            writer.write(f"{self.name}\n".encode())
            while line := await reader.read(65536):
                writer.write(line)
                await writer.drain()
        self._open.discard(writer)


class Line:
    """A client's open connection to a TcpBackend, whose name is `backend`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, backend: str) -> None:
        self._reader, self._writer = reader, writer
        self.backend = backend

    async def echo(self, text: str) -> bool:
        """Send the text and return whether it is echoed."""
        self._writer.write(text.encode())
        try:
            async with asyncio.timeout(90):
                return await self._reader.readexactly(len(text)) == text.encode()
        except OSError, asyncio.IncompleteReadError:
            return False

    async def ended(self, within_s: float = 30.0) -> bool:
        """Return whether the peer closes the connection within this time."""
        try:
            async with asyncio.timeout(within_s):
                return await self._reader.read() == b""
        except ConnectionError:
            return True
        except TimeoutError:
            return False

    async def close(self) -> None:
        """Close the connection."""
        self._writer.close()
        with contextlib.suppress(OSError):
            await self._writer.wait_closed()


async def dial(
    address: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    server_name: str | None = None,
    source: str = "",
) -> Line | None:
    """Connect, optionally from `source`, and read the backend's name. Returns None if no name arrives."""
    writer = None
    try:
        async with asyncio.timeout(90):
            reader, writer = await asyncio.open_connection(
                address,
                port,
                ssl=tls,
                server_hostname=server_name,
                local_addr=(source, 0) if source else None,
            )
            name = (await reader.readline()).decode().strip()
    except OSError:
        name = ""
    if name and writer is not None:
        return Line(reader, writer, name)
    if writer is not None:
        writer.transport.abort()
    return None


async def answers(
    address: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    server_name: str | None = None,
    source: str = "",
) -> str:
    """Return the name of the backend that serves a new connection, or '' if none does."""
    line = await dial(address, port, tls, server_name, source)
    if line is None:
        return ""
    await line.close()
    return line.backend
