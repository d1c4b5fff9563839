# SPDX-License-Identifier: Apache-2.0
"""Accepts TLS connections, and bounds the unfinished handshakes.

The port is usually public. Without a bound, idle connections could use up the file descriptors that the
health checks need.
"""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait

MAX_HANDSHAKES = 64
_HANDSHAKE_TIMEOUT_S = 10.0

_ProtocolFactory = Callable[[], asyncio.Protocol]


@asynccontextmanager
async def listening(
    listener: socket.socket, context: ssl.SSLContext, protocol_factory: _ProtocolFactory
) -> AsyncIterator[None]:
    """Pass each authenticated connection to a new protocol. Closes `listener` at the end."""
    with listener:
        listener.setblocking(False)
        accepting = asyncio.create_task(_accept(listener, context, protocol_factory))
        try:
            yield
        finally:
            await cancel_and_wait(accepting)


async def _accept(listener: socket.socket, context: ssl.SSLContext, factory: _ProtocolFactory) -> None:
    loop = asyncio.get_running_loop()
    handshakes: list[asyncio.Task[None]] = []
    backoff = Backoff(0.01, 1.0)

    async def shake_hands(connection: socket.socket) -> None:
        with suppress(OSError):
            await loop.connect_accepted_socket(
                factory, connection, ssl=context, ssl_handshake_timeout=_HANDSHAKE_TIMEOUT_S
            )

    try:
        while True:
            try:
                connection, _ = await loop.sock_accept(listener)
            except OSError:
                await backoff.wait()
                continue
            backoff.reset()
            handshakes = [task for task in handshakes if not task.done()]
            if len(handshakes) >= MAX_HANDSHAKES:
                handshakes.pop(0).cancel()  # The oldest goes, so that idle connections keep no peer out.
            handshakes.append(asyncio.create_task(shake_hands(connection)))
            await asyncio.sleep(0)  # The task owns the connection only once it has started.
    finally:
        await cancel_and_wait(*handshakes)
