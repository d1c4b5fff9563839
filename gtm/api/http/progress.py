# SPDX-License-Identifier: Apache-2.0
"""Shows a client that the manager is still working, because safety checks and forecasts have no time limit.

On request, the response starts early, with white space that JSON parsers skip: a space as a heartbeat, and a
line break for each percent of a bulk change that is written. Its status is then 200, so an error body carries
its own `status`.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import msgspec
from aiohttp import web

from gtm.api.bulk import HEARTBEAT_HEADER, PERCENT
from gtm.api.http.responses import Handler, error_middleware
from gtm.api.http.route import declared_route
from gtm.runtime.waiting import cancel_and_wait
from gtm.store.bulk.staging import FractionDoneCallback

_HEARTBEAT_S = 5.0
_ASSESSED_PATHS = frozenset(
    f"/api/v1/{path}"
    for path in ("documents", "rollback", "restore", "confirm", "overrides", "overrides/switch")
)
_ON_PROGRESS = web.RequestKey[FractionDoneCallback]("on_progress")


def progress_callback(request: web.Request) -> FractionDoneCallback:
    """Return the function that reports to the client how much of its change is written."""
    return request[_ON_PROGRESS]


@web.middleware
async def progress_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Show the progress of every change that has a safety check."""
    if (
        request.method in ("GET", "HEAD")
        or request.path not in _ASSESSED_PATHS
        or not declared_route(request)
    ):
        return await handler(request)
    return await respond_with_progress(request, handler)


async def respond_with_progress(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Run a handler that returns JSON to its end, whether or not the client keeps reading."""
    await request.read()  # A body that is too large still gets its own status.
    fractions: asyncio.Queue[float | None] = asyncio.Queue()
    request[_ON_PROGRESS] = fractions.put_nowait
    stream = web.StreamResponse(headers={"Content-Type": "application/json"})
    if interval_s := _promise_heartbeats(request, stream):
        fractions.put_nowait(0)
    task = asyncio.ensure_future(error_middleware(request, handler))
    task.add_done_callback(lambda _task: fractions.put_nowait(None))
    sent_percent = 0
    has_started = False
    try:
        while (fraction := await _next_fraction(fractions, interval_s)) is not None:
            added_percent = max(0, int(fraction * PERCENT) - sent_percent)
            sent_percent = sent_percent + added_percent
            has_started = True
            with suppress(ConnectionError):
                await stream.prepare(request)
                await stream.write(b"\n" * added_percent or b" ")
    finally:
        task.cancel()
    if not has_started:
        return task.result()
    with suppress(ConnectionError):
        await stream.write_eof(_body_with_status(task.result()))
    return stream


@asynccontextmanager
async def streaming_json(request: web.Request, stream: web.StreamResponse) -> AsyncIterator[None]:
    """Start a response, and send heartbeats until the block ends. Each write must end between JSON tokens."""

    async def beat(interval_s: float) -> None:
        with suppress(ConnectionError):
            while True:
                await asyncio.sleep(interval_s)
                await stream.write(b" ")

    interval_s = _promise_heartbeats(request, stream)
    await stream.prepare(request)
    beats = [asyncio.create_task(beat(interval_s))] if interval_s else []
    try:
        yield
    finally:
        await cancel_and_wait(*beats)


def _promise_heartbeats(request: web.Request, stream: web.StreamResponse) -> float | None:
    """If the client asks for heartbeats, set the response's headers and return their interval."""
    if HEARTBEAT_HEADER not in request.headers:
        return None
    stream.headers[HEARTBEAT_HEADER] = "true"
    stream.headers["X-Accel-Buffering"] = "no"  # Otherwise nginx would keep the heartbeats back.
    return _HEARTBEAT_S


async def _next_fraction(fractions: asyncio.Queue[float | None], timeout_s: float | None) -> float | None:
    """Return 0 if a heartbeat is due first."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            return await fractions.get()
    return 0


def _body_with_status(response: web.StreamResponse) -> bytes:
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    if response.status < 400:
        return response.body
    body = msgspec.json.decode(response.body)
    body["error"]["status"] = response.status
    return msgspec.json.encode(body)
