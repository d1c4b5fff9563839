# SPDX-License-Identifier: Apache-2.0
"""Connection pools that insert rows without a pause, and remember which inserts were acknowledged."""

import asyncio
import time
import uuid
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import pairwise
from typing import NamedTuple

import asyncpg

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until, until_answered

CREATE_TABLE = "create table orders (id text primary key)"
_INSERT = "insert into orders values ($1) returning host(inet_server_addr())"
_POOL_SIZE = 2
_PAUSE_S = 0.05
_MAX_WRITES = 100_000
_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


class Write(NamedTuple):
    id: str
    server: str
    acknowledged_at: float


class Writers:
    def __init__(self):
        self.histories = []
        """The acknowledged writes of each writer."""
        self.errors = Counter()

    async def write(self, pool, history):
        row = uuid.uuid4().hex
        try:
            history.append(Write(row, await pool.fetchval(_INSERT, row), time.monotonic()))
        except _ERRORS as error:
            self.errors[type(error)] += 1
        return len(history) >= _MAX_WRITES

    async def reach(self, server):
        """Wait until each writer has a new write on this server."""
        since = time.monotonic()

        def has_written(history):
            return history and history[-1].server == server.address and history[-1].acknowledged_at > since

        try:
            await until(lambda: all(map(has_written, self.histories)), 120)
        except TimeoutError:
            last = [history[-1:] for history in self.histories]
            raise AssertionError(f"not all writers reach {server.address}: {last}, {self.errors}") from None

    async def rows_missing_on(self, server):
        acknowledged = {write.id for history in self.histories for write in history}
        return acknowledged - set((await server.query("select id from orders")).split())

    def pauses_s(self):
        """Return the pause of the slowest writer for each change of the server."""
        by_writer = [
            [
                after.acknowledged_at - before.acknowledged_at
                for before, after in pairwise(history)
                if before.server != after.server
            ]
            for history in self.histories
        ]
        return [max(pauses) for pauses in zip(*by_writer, strict=True)]


@asynccontextmanager
async def pooled_writers(addresses, port):
    writers = Writers()
    async with AsyncExitStack() as stack:
        for address in addresses:
            pool = await asyncpg.create_pool(
                host=address, port=port, user="postgres", ssl=False, min_size=0, max_size=_POOL_SIZE
            )
            stack.callback(pool.terminate)
            for _ in range(_POOL_SIZE):
                history = []
                writers.histories.append(history)
                writing = until_answered(partial(writers.write, pool, history), None, _PAUSE_S)
                stack.push_async_callback(cancel_and_wait, asyncio.create_task(writing))
        yield writers
