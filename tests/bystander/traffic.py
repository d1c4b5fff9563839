# SPDX-License-Identifier: Apache-2.0
"""The bystanders: one probe for each path and protocol, which records every failed request and cut stream."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager, closing
from dataclasses import dataclass
from itertools import count

from gtm.runtime.waiting import stop_tasks, wait_for_event
from tests.bystander.backend import TICK_S
from tests.bystander.clients import CLIENT_ERRORS, TcpPath, TrafficPath, describe_error
from tests.bystander.verdict import Failure, Observations
from tests.support.waiting import until_answered

TIMEOUT_S = 30.0
"""How long a probe waits for a response or for the next message."""
_SETTLE_EXCHANGES = 6
"""Enough exchanges to outlast the delivery of a change and the lab's drain time of 1 s."""

# Each protocol is a generator that yields after every successful exchange.


def _expect(received: object, expected: bytes) -> None:
    if received != expected:
        raise ConnectionError(f"expected {expected!r}, got {received!r}" if received else "the stream ended")


def _payloads():
    return (b"%d" % number for number in count())


async def _post(path: TrafficPath):
    async with path.http_session() as session:
        for payload in _payloads():
            async with session.post("/echo", data=payload) as response:
                _expect(await response.read(), payload)
            yield


async def _grpc_unary(path: TrafficPath):
    async with path.grpc_channel() as channel:
        for payload in _payloads():
            _expect(await channel.unary_unary("/test/Echo")(payload), payload)
            yield


async def _sse(path: TrafficPath):
    async with path.http_session() as session, session.get("/events") as response:
        for payload in _payloads():
            _expect(await response.content.readline(), b"data: %s\n" % payload)
            await response.content.readline()
            yield


async def _websocket(path: TrafficPath):
    async with path.http_session() as session, session.ws_connect("/websocket") as websocket:
        for payload in _payloads():
            await websocket.send_bytes(payload)
            _expect((await websocket.receive()).data, payload)
            yield


async def _grpc_stream(path: TrafficPath):
    async with path.grpc_channel() as channel:
        call = channel.unary_stream("/test/Ticks")(b"")
        for payload in _payloads():
            _expect(await call.read(), payload)
            yield


async def _tcp(path: TrafficPath | TcpPath):
    reader, writer = await path.connect()
    with closing(writer):
        for payload in _payloads():
            writer.write(payload)
            _expect(await reader.readexactly(len(payload)), payload)
            yield


async def _tcp_connect(path: TcpPath):
    while True:
        async with aclosing(_tcp(path)) as session:
            await anext(session)
        yield


_REQUESTS = {"post": _post, "grpc-unary": _grpc_unary, "tcp-connect": _tcp_connect}
_STREAMS = {"sse": _sse, "websocket": _websocket, "grpc-stream": _grpc_stream, "tcp": _tcp}
_PACED_BY_SERVER = {"sse", "grpc-stream"}


def _protocols(path: TrafficPath | TcpPath) -> list[str]:
    if isinstance(path, TcpPath):
        return ["tcp-connect", "tcp"]
    return ["post", "grpc-unary", *(name for name in _STREAMS if name != "tcp" or path.tcp_port)]


@dataclass(eq=False)
class _Probe:
    path: TrafficPath | TcpPath
    protocol: str
    record_failures: bool
    successes: int = 0
    failures: int = 0
    last_error: str = ""
    armed: bool = False
    """Failures count once the probe's path has begun to work."""


class Traffic:
    def __init__(self, run: Observations, clock: Callable[[], float]) -> None:
        self._run = run
        self._clock = clock
        self._probes: list[_Probe] = []

    @asynccontextmanager
    async def on(
        self, paths: Sequence[TrafficPath | TcpPath], *, record_failures: bool = True
    ) -> AsyncIterator[None]:
        """Run probes on the paths. The block begins when all of them work."""
        probes = [_Probe(path, protocol, record_failures) for path in paths for protocol in _protocols(path)]
        stop = asyncio.Event()
        tasks = [asyncio.create_task(self._repeat(probe, stop)) for probe in probes]
        try:
            await self._arm(probes)
            self._probes += probes
            yield
        finally:
            self._probes = [probe for probe in self._probes if probe not in probes]
            stop.set()
            await stop_tasks(tasks, recancel_after_s=1.0)

    async def settle(self) -> None:
        """Wait until every probe has made several more exchanges, or has failed.

        A disturbance calls this before it ends, so that a blocked probe times out instead of being released.
        """
        await self._progress(self._probes)

    async def _progress(self, probes: Sequence[_Probe]) -> bool:
        """Return whether the probes made their exchanges without a failure."""
        before = {probe: (probe.successes, probe.failures) for probe in probes}

        async def done() -> bool:
            return all(
                probe.successes >= successes + _SETTLE_EXCHANGES or probe.failures > failures
                for probe, (successes, failures) in before.items()
            )

        await until_answered(done, deadline_s=TIMEOUT_S * (_SETTLE_EXCHANGES + 1), pause_s=0.1)
        return all(probe.failures == failures for probe, (_, failures) in before.items())

    async def _arm(self, probes: Sequence[_Probe]) -> None:
        try:
            await until_answered(lambda: self._progress(probes), deadline_s=120.0)
        except TimeoutError:
            errors = [f"{p.path.name} {p.protocol}: {p.last_error}" for p in probes if p.last_error]
            raise TimeoutError(f"the probes never worked together: {'; '.join(errors)}") from None
        for probe in probes:
            probe.armed = True
            self._run.counts["streams"] += probe.protocol in _STREAMS

    async def _repeat(self, probe: _Probe, stop: asyncio.Event) -> None:
        is_stream = probe.protocol in _STREAMS
        pause_s = 0 if probe.protocol in _PACED_BY_SERVER else TICK_S
        while not await wait_for_event(stop, TICK_S):
            self._run.counts["streams"] += is_stream and probe.armed
            async with aclosing((_REQUESTS | _STREAMS)[probe.protocol](probe.path)) as exchanges:
                while not await wait_for_event(stop, pause_s) and await self._exchange(probe, exchanges):
                    self._run.counts["stream messages" if is_stream else "requests"] += probe.armed

    async def _exchange(self, probe: _Probe, exchanges: AsyncIterator[None]) -> bool:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await anext(exchanges)
        except CLIENT_ERRORS as error:
            probe.failures += 1
            probe.last_error = describe_error(error)
            if probe.armed and probe.record_failures:
                self._run.counts["cut streams" if probe.protocol in _STREAMS else "failed requests"] += 1
                failure = Failure(self._clock(), probe.path.name, probe.protocol, probe.last_error)
                self._run.failures.append(failure)
            return False
        probe.successes += 1
        return True
