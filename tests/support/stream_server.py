# SPDX-License-Identifier: Apache-2.0
"""A TCP server for clients that may connect at any moment, such as Envoy and gRPC.

Closing an `asyncio.Server` leaves its connections open. Their sockets cause a ResourceWarning when they are
collected, which fails whichever test runs then.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Self

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Coroutine[Any, Any, None]]


class StreamServer:
    """Runs `handle` for each connection and then closes the connection. Port 0 picks a free port.

    Leaving the context cancels the handlers and resets their connections.
    """

    def __init__(self, handle: Handler, address: str = "127.0.0.1", port: int = 0) -> None:
        self._handle = handle
        self.address, self.port = address, port
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, self.address, self.port)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop listening and reset every connection. A second call does nothing."""
        # asyncio leaks an accepted socket if the server closes before the socket has a transport.
        for listener in self._server.sockets:
            asyncio.get_running_loop().remove_reader(listener)
        await asyncio.sleep(0)
        self._server.close()
        for handler, writer in self._connections.items():
            handler.cancel()
            writer.transport.abort()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._server.is_serving():
            writer.transport.abort()
            return
        handler = asyncio.create_task(self._serve(reader, writer))
        self._connections[handler] = writer
        handler.add_done_callback(self._connections.pop)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(ConnectionError, asyncio.IncompleteReadError):
                await self._handle(reader, writer)
        finally:
            writer.close()
        with suppress(OSError):
            await writer.wait_closed()


async def stay_silent(reader: asyncio.StreamReader, _writer: asyncio.StreamWriter) -> None:
    """A handler that never responds."""
    await reader.read()
