# SPDX-License-Identifier: Apache-2.0
"""Makes the calls of `access_cases` at every gateway without pause, and collects each wrong outcome."""

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial

import aiohttp
from aiohttp import web
from yarl import URL

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until
from tests.upgrade.access_cases import EGRESS, FORGED_CALLER, INGRESS, LISTED, PUBLIC, UNLISTED, Call
from tests.upgrade.fleet import Fleet
from tests.upgrade.load import REQUEST_S
from tests.upgrade.release import DEADLINE_S

_PAUSE_S = 0.02
_HTTP_SERVERS = ("web", "rpc", "admin")


async def _respond(name: str, request: web.BaseRequest) -> web.Response:
    if request.path == "/forged" and FORGED_CALLER not in request.headers.values():
        return web.Response(status=400)
    if request.path == "/token" and "Authorization" not in request.headers:
        return web.Response(status=401)
    return web.Response(text=name)


async def _greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(ConnectionError):
        await reader.readline()
        writer.write(b"tcp\n")


@asynccontextmanager
async def servers() -> AsyncIterator[dict[str, int]]:
    """Run servers that respond with their names, and yield their ports."""
    async with AsyncExitStack() as stack:
        started = {"tcp": await asyncio.start_server(_greet, "127.0.0.1")}
        for name in _HTTP_SERVERS:
            server = web.Server(partial(_respond, name), access_log=None)
            stack.push_async_callback(server.shutdown)
            started[name] = await asyncio.get_running_loop().create_server(server, "127.0.0.1")
        for each in started.values():
            stack.callback(each.close)
        yield {name: each.sockets[0].getsockname()[1] for name, each in started.items()}


@dataclass(eq=False)
class Probe:
    """One call at one gateway."""

    gateway: str
    call: Call
    is_fixed: bool
    allowed: frozenset[bool] = frozenset((True, False))
    """Whether the call may get through, and whether it may fail, at this stage."""
    outcome: str = ""

    @property
    def access(self) -> tuple[bool, bool]:
        return (self.call.fixed if self.is_fixed else self.call.unfixed).value

    @property
    def got_through(self) -> bool:
        return self.outcome == self.call.server

    def __str__(self) -> str:
        call, verdict = self.call, "got through" if self.got_through else f"failed: {self.outcome}"
        request = " ".join([call.host + call.path, *(name for name, _ in call.headers)])
        return f"{request} from {call.source} at {self.gateway} {call.listener} {verdict}"


class AccessLoad:
    """One caller for each gateway, which makes that gateway's calls in turn and never retries."""

    def __init__(self, fleet: Fleet, probes: list[Probe]) -> None:
        self.stage = "start"
        self.probes = probes
        self.violations = Counter()
        self.sent = 0
        self._fleet = fleet
        self._locks = {name: asyncio.Lock() for name in fleet.gateways}
        self._rounds = Counter()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks, AsyncExitStack() as callers:
            sessions = {}
            for listener, source in itertools.product((PUBLIC, EGRESS, INGRESS), (LISTED, UNLISTED)):
                # Local callers keep their connections. Each external request comes from a new visitor.
                connector = aiohttp.TCPConnector(force_close=listener != EGRESS, local_addr=(source, 0))
                session = await stack.enter_async_context(aiohttp.ClientSession(connector=connector))
                session._retry_connection = False
                sessions[listener, source] = session
            for name in self._fleet.gateways:
                callers.push_async_callback(cancel_and_wait, tasks.create_task(self._send(name, sessions)))
            yield

    def without(self, gateway: str) -> asyncio.Lock:
        """Keep callers off a gateway, as a load balancer does for one that is not ready."""
        return self._locks[gateway]

    def report(self, problem: str) -> None:
        text = f"{self.stage}: {problem}"
        self.violations[text] += 1
        if self.violations[text] == 1:
            print(f"VIOLATION: {text}", flush=True)

    async def complete_a_round(self) -> None:
        """Wait until every call has been made again."""
        before = self._rounds.copy()
        await until(lambda: all(self._rounds[name] >= before[name] + 2 for name in self._locks), DEADLINE_S)

    async def _send(self, name: str, sessions: dict) -> None:
        gateway, probes = self._fleet.gateways[name], [each for each in self.probes if each.gateway == name]
        for probe in itertools.cycle(probes):
            allowed, call = probe.allowed, probe.call
            async with self._locks[name]:
                try:
                    async with asyncio.timeout(REQUEST_S):
                        session = sessions.get((call.listener, call.source))
                        probe.outcome = await (
                            _get(session, gateway, call) if session else _dial(gateway, call)
                        )
                except (aiohttp.ClientError, OSError) as error:
                    probe.outcome = repr(error)
            if probe.got_through not in allowed | probe.allowed:
                self.report(str(probe))
            self.sent += 1
            self._rounds[name] += probe is probes[-1]
            await asyncio.sleep(_PAUSE_S)


async def _get(session: aiohttp.ClientSession, gateway: dict, call: Call) -> str:
    is_public = call.listener == PUBLIC
    url = f"{'https' if is_public else 'http'}://{gateway['address']}:{gateway[call.listener]}{call.path}"
    headers = [("Host", call.host), *call.headers]
    # The lab's certificates name only the lab's own hosts.
    tls = {"ssl": False, "server_hostname": call.host.partition(":")[0]} if is_public else {}
    async with session.get(URL(url, encoded=True), headers=headers, **tls) as response:
        body = await response.text()
        return body if response.status == 200 else f"HTTP {response.status} {body.strip()}"


async def _dial(gateway: dict, call: Call) -> str:
    reader, writer = await asyncio.open_connection(
        gateway["address"], call.listener, local_addr=(call.source, 0)
    )
    with closing(writer):
        writer.write(b"hello\n")
        return (await reader.readline()).decode().strip() or "closed"
