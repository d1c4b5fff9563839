# SPDX-License-Identifier: Apache-2.0
"""A TCP proxy on loopback that can reset or stall its connections, or block their responses."""

import asyncio
import itertools
from typing import Self


class TcpProxy:
    """Forwards 127.0.0.1:`port` to the targets in turn. An async context manager."""

    def __init__(self, *targets: str) -> None:
        self._targets = itertools.cycle(
            (host, int(port)) for host, _, port in (target.rpartition(":") for target in targets)
        )
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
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
        host, port = self._server.sockets[0].getsockname()
        return f"{host}:{port}"

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        self.cut()
        self.flow()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._server.wait_closed()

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

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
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
        for task in (
            asyncio.create_task(self._pump(reader, up_writer, None)),
            asyncio.create_task(self._pump(up_reader, writer, self._cut_after_bytes)),
        ):
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, budget: int | None
    ) -> None:
        """Forward one direction. `budget` limits the response bytes, and is None for requests."""
        is_response = reader is not None and writer.get_extra_info("sockname")[1] == self._server_port()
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

    def _server_port(self) -> int:
        port: int = self._server.sockets[0].getsockname()[1]
        return port
