# SPDX-License-Identifier: Apache-2.0
"""Clients that write to Redis through each proxy, over pooled sessions and over new connections."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until_answered

_PAUSE_S = 0.25
_TIMEOUT_S = 10.0
_DEADLINE_S = 60.0
_LIFETIME_S = 900.0
_STEADY_S = 2.0


@dataclass
class Client:
    """A pooled client keeps its session until the other side closes it, even if the session is read-only."""

    mode: str
    proxy: str
    address: tuple[str, int]
    is_pooled: bool
    writes_in_a_row: int = 0
    last_error: str = ""

    def __str__(self):
        return f"{self.mode} at {self.proxy}, {'pooled' if self.is_pooled else 'new'}: {self.last_error}"

    async def use_session(self):
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(*self.address)
            with closing(writer):
                await until_answered(partial(self._write, reader, writer), None, _PAUSE_S)
        except (OSError, EOFError) as error:
            self.writes_in_a_row, self.last_error = 0, type(error).__name__

    async def _write(self, reader, writer):
        """Write once, and return whether to end the session."""
        writer.write(b"INCR orders\r\n")
        async with asyncio.timeout(_TIMEOUT_S):
            response = (await reader.readuntil()).decode()
        if response.startswith(":"):
            self.writes_in_a_row += 1
        else:
            self.writes_in_a_row, self.last_error = 0, response.split()[0]
        return not self.is_pooled


@asynccontextmanager
async def writing(clients):
    tasks = [asyncio.create_task(until_answered(each.use_session, _LIFETIME_S, _PAUSE_S)) for each in clients]
    try:
        yield
    finally:
        await cancel_and_wait(*tasks)


def failing(clients, steady_s=_STEADY_S):
    return [client for client in clients if client.writes_in_a_row < steady_s / _PAUSE_S]


async def wait_for_writes(clients, steady_s=_STEADY_S):
    """Wait until every client has written for `steady_s` without an error. Describe those that have not."""
    for client in clients:
        client.writes_in_a_row = 0

    async def are_steady():
        return not failing(clients, steady_s)

    with suppress(TimeoutError):
        await until_answered(are_steady, _DEADLINE_S, _PAUSE_S)
    return [str(client) for client in failing(clients, steady_s)]
