# SPDX-License-Identifier: Apache-2.0
"""Reports the progress of a bulk change in the HTTP response.

The response starts with one line break for each percent that is written, which JSON parsers skip. Its status
is sent with the first of them, so a later error arrives as an error body with status 200.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from aiohttp import web

from gtm.api.bulk import PERCENT
from gtm.api.http.responses import error_middleware, json_response


async def with_progress(
    request: web.Request, run_change: Callable[[Callable[[float], None]], Awaitable[object]]
) -> web.StreamResponse:
    """Run `run_change` to its end, whether or not the client keeps reading."""
    fractions: asyncio.Queue[float | None] = asyncio.Queue()

    async def respond(_request: web.Request) -> web.Response:
        return json_response(await run_change(fractions.put_nowait))

    task = asyncio.ensure_future(error_middleware(request, respond))
    task.add_done_callback(lambda _task: fractions.put_nowait(None))
    stream = web.StreamResponse(headers={"Content-Type": "application/json"})
    sent_percent = 0
    has_started = False
    try:
        while (fraction := await fractions.get()) is not None:
            added_percent = max(0, int(fraction * PERCENT) - sent_percent)
            sent_percent = sent_percent + added_percent
            has_started = True
            with suppress(ConnectionError):
                await stream.prepare(request)
                await stream.write(b"\n" * added_percent)
    finally:
        task.cancel()
    response = task.result()
    if not has_started:
        return response
    assert isinstance(response, web.Response)
    assert isinstance(response.body, bytes)
    with suppress(ConnectionError):
        await stream.write_eof(response.body)
    return stream
