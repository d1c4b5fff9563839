# SPDX-License-Identifier: Apache-2.0
"""A TCP proxy on loopback whose connections can be cut, stalled or made deaf in one direction."""

import asyncio
import itertools
from typing import Self


class TcpProxy:
    """Forwards 127.0.0.1:`port` to the targets in turn. An async context manager."""

    def __init__(self, *targets: str) -> None:
        self._targets = itertools.cycle(
            (host, int(port)) for host, _, port in (t.rpartition(":") for t in targets)
        )
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._flows = asyncio.Event()
        self._flows.set()
        self._answers = asyncio.Event()
        self._answers.set()
        self._budget: int | None = None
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

    def cut_after(self, count: int | None) -> None:
        """Reset every connection once `count` bytes of answers went through it; None = never."""
        self._budget = count

    def stall(self) -> None:
        """Keep connections, pass nothing either way."""
        self._flows.clear()

    def swallow_answers(self, after_bytes: int = 0) -> None:
        """Pass requests; keep the answers back, at the latest after so many bytes."""
        self._passing_bytes = after_bytes
        self._answers.clear()

    def flow(self) -> None:
        """Pass everything (again)."""
        self._flows.set()
        self._answers.set()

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
            asyncio.create_task(self._pump(up_reader, writer, self._budget)),
        ):
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, budget: int | None
    ) -> None:
        """One direction; `budget` is given for the one that carries answers, when they are counted."""
        answers = reader is not None and writer.get_extra_info("sockname")[1] == self._server_port()
        try:
            while data := await reader.read(4096 if budget is not None else 65536):
                await self._flows.wait()
                if answers and len(data) <= self._passing_bytes:
                    self._passing_bytes -= len(data)
                elif answers:
                    if not self._answers.is_set():
                        self.answer_held.set()
                    await self._answers.wait()
                if self.bytes_per_s:
                    now = asyncio.get_running_loop().time()
                    self._busy_until[answers] = (
                        max(now, self._busy_until[answers]) + len(data) / self.bytes_per_s
                    )
                    await asyncio.sleep(self._busy_until[answers] - now)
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
