# SPDX-License-Identifier: Apache-2.0
"""A single-active service whose servers accept every write, so only gtm can keep it to one writer."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until_answered
from tests.upgrade.fleet import Fleet, wait_until_empty
from tests.upgrade.release import Release

_PAUSE_S = 0.1
_LIFETIME_S = 1200.0


class Database:
    """Each gateway has a writer, which keeps its session for as long as it works."""

    def __init__(self, fleet: Fleet, name: str) -> None:
        self._fleet, self._name = fleet, name
        self._last_site_by_gateway = {}
        self.writing_sites = []
        """The sites that took writes, with a new entry for each change."""
        self.sessions = set()
        """The open sessions that have written, as the servers see them."""

    @asynccontextmanager
    async def running(self, *, has_leader_check=False):
        async with AsyncExitStack() as stack:
            endpoints = {}
            for site in ("eu", "us"):
                server = await asyncio.start_server(partial(self._serve, site), "127.0.0.1")
                stack.callback(server.close)
                endpoints[site] = server.sockets[0].getsockname()
            fields = {}
            if has_leader_check:  # Both sites pass it.
                checked = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1")
                stack.callback(checked.close)
                fields["health_check"] = {"protocol": "TCP", "port": checked.sockets[0].getsockname()[1]}
            port = await self._fleet.open_database(self._name, endpoints, **fields)
            for gateway in self._fleet.gateways.values():
                writing = until_answered(partial(self._use_session, gateway, port), _LIFETIME_S, _PAUSE_S)
                stack.push_async_callback(cancel_and_wait, asyncio.create_task(writing))
            await self.expect_writes("eu")
            yield self

    async def switch_over(self, cli: Release, site: str, manager: str) -> None:
        old_sessions = set(self.sessions)
        arguments = ("switchover", f"data/{self._name}", "--to", site, "--yes")
        await self._fleet.gtm(cli, *arguments, manager=manager)
        assert not old_sessions & self.sessions
        await self.expect_writes(site)

    async def expect_writes(self, site: str) -> None:
        """Wait until every writer has a new write at this site."""
        self._last_site_by_gateway.clear()

        async def find_other_writers() -> list[str]:
            return [name for name in self._fleet.gateways if self._last_site_by_gateway.get(name) != site]

        await wait_until_empty(find_other_writers)

    async def _serve(self, site, reader, writer) -> None:
        with closing(writer), suppress(ConnectionError):
            while await reader.readline():
                self.sessions.add(writer)
                if self.writing_sites[-1:] != [site]:
                    self.writing_sites.append(site)
                writer.write(f"{site}\n".encode())
        self.sessions.discard(writer)

    async def _use_session(self, gateway: dict, port: int) -> None:
        async def write() -> None:
            writer.write(b"row\n")
            self._last_site_by_gateway[gateway["name"]] = (await reader.readuntil()).decode().strip()

        with suppress(OSError, EOFError):
            reader, writer = await asyncio.open_connection(gateway["address"], port)
            with closing(writer):
                await until_answered(write, None, _PAUSE_S)
