# SPDX-License-Identifier: Apache-2.0
"""A TCP proxy on loopback that can reset or stall its connections, or block their responses."""

import asyncio
import itertools
from typing import Self

from tests.support.stream_server import StreamServer


class TcpProxy:
    """Forwards 127.0.0.1:`port` to the targets in turn. An async context manager."""

    def __init__(self, *targets: str) -> None:
        self._targets = itertools.cycle(
            (host, int(port)) for host, _, port in (target.rpartition(":") for target in targets)
        )
        self._writers: set[asyncio.StreamWriter] = set()
        self._server = StreamServer(self._forward)
        self._forwarding = asyncio.Event()
        self._forwarding.set()
        self._forwarding_responses = asyncio.Event()
        self._forwarding_responses.set()
        self._cut_after_bytes: int | None = None
        self.refuse = False
        self.connections = 0
        self._passing_bytes = 0
        self.answer_held = asyncio.Event()
        self.bytes_per_s: float | None = None
        """The bandwidth of each direction, shared by all connections."""
        self._busy_until = {True: 0.0, False: 0.0}

    @property
    def endpoint(self) -> str:
        """host:port to connect to."""
        return f"{self._server.address}:{self._server.port}"

    async def __aenter__(self) -> Self:
        await self._server.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._server.close()

    def cut(self) -> None:
        """Reset all connections; new ones are accepted unless `refuse`."""
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()

    def cut_after(self, response_bytes: int | None) -> None:
        """Reset each new connection after `response_bytes` bytes of responses. None turns this off."""
        self._cut_after_bytes = response_bytes

    def stall(self) -> None:
        """Keep the connections open, but forward nothing in either direction."""
        self._forwarding.clear()

    def swallow_answers(self, after_bytes: int = 0) -> None:
        """Forward requests, but block the responses after at most `after_bytes` bytes."""
        self._passing_bytes = after_bytes
        self._forwarding_responses.clear()

    def flow(self) -> None:
        """Resume forwarding in both directions."""
        self._forwarding.set()
        self._forwarding_responses.set()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.refuse:
            writer.transport.abort()
            return
        self.connections += 1
        try:
            up_reader, up_writer = await asyncio.open_connection(*next(self._targets))
        except OSError:
            writer.transport.abort()
            return
        self._writers |= {writer, up_writer}
        try:
            await asyncio.gather(
                self._pump(reader, up_writer, None, is_response=False),
                self._pump(up_reader, writer, self._cut_after_bytes, is_response=True),
            )
        finally:
            up_writer.transport.abort()
            self._writers -= {writer, up_writer}

    async def _pump(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        budget: int | None,
        is_response: bool,
    ) -> None:
        """Forward one direction. `budget` limits the response bytes, and is None for requests."""
        try:
            while data := await reader.read(4096 if budget is not None else 65536):
                await self._forwarding.wait()
                if is_response and len(data) <= self._passing_bytes:
                    self._passing_bytes -= len(data)
                elif is_response:
                    if not self._forwarding_responses.is_set():
                        self.answer_held.set()
                    await self._forwarding_responses.wait()
                if self.bytes_per_s:
                    now = asyncio.get_running_loop().time()
                    self._busy_until[is_response] = (
                        max(now, self._busy_until[is_response]) + len(data) / self.bytes_per_s
                    )
                    await asyncio.sleep(self._busy_until[is_response] - now)
                if budget is not None:
                    data, budget = data[:budget], budget - len(data)
                writer.write(data)
                await writer.drain()
                if budget is not None and budget <= 0:
                    break
        except OSError:
            pass
        writer.transport.abort()
