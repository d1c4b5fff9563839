# SPDX-License-Identifier: Apache-2.0
"""Middleware that stops a process without state from reporting an empty fleet or a missing resource."""

import asyncio
from contextlib import suppress

from aiohttp import web
from aiohttp.typedefs import Middleware

from gtm.api.backend import Manager
from gtm.api.http.responses import Handler, failure
from gtm.api.http.route import declared_route

_WAIT_S = 5.0
"""How long a request waits for the first state. This is shorter than any client's timeout."""


def readiness_middleware(manager: Manager) -> Middleware:
    """Delay a request until `manager` has state, and respond with 503 if it still has none."""

    @web.middleware
    async def require_state(request: web.Request, handler: Handler) -> web.StreamResponse:
        route = declared_route(request)
        if route is None or not route.needs_state or manager.ready or await _becomes_ready(manager):
            return await handler(request)
        text = f"{manager.name} has not loaded any state yet. Try again, or check `gtm status` and etcd"
        return failure(503, "unavailable", [text])

    return require_state


async def _becomes_ready(manager: Manager) -> bool:
    planned = asyncio.Event()
    unsubscribe = manager.subscribe(lambda _cycle: planned.set())
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                await planned.wait()
    finally:
        unsubscribe()
    return manager.ready
