# SPDX-License-Identifier: Apache-2.0
"""Serves the dashboard on the operator's machine, and forwards its API requests with the operator's identity.

The browser logs in with a token that only this process knows. Its token and cookies never reach a manager.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp
from aiohttp import web

from gtm.api.auth.middleware import OwnerAuthenticator, caller_of, session_of
from gtm.api.bulk import HEARTBEAT_HEADER
from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.dashboard.pages import add_pages
from gtm.api.http.responses import error_middleware, error_response, json_response
from gtm.api.http.route import MAX_BODY_BYTES
from gtm.runtime.waiting import cancel_and_wait

_PROBE_INTERVAL_S = 3.0
_REQUEST_HEADERS = ("Accept", "Content-Type", "If-Match", "If-None-Match", "Last-Event-ID", HEARTBEAT_HEADER)
_DROPPED_RESPONSE_HEADERS = frozenset(
    {"connection", "content-encoding", "content-length", "keep-alive", "set-cookie", "transfer-encoding"}
)


@asynccontextmanager
async def serve_dashboard(client: ApiClient, port: int = 0) -> AsyncIterator[str]:
    """Serve the dashboard on 127.0.0.1 until the block ends, and yield a link that logs a browser in."""
    token = secrets.token_urlsafe(32)
    session = await client.get("session")
    authenticator = OwnerAuthenticator(token, session["name"], login_hint="the token in the printed link")
    application = web.Application(
        middlewares=[error_middleware, authenticator.admit], client_max_size=MAX_BODY_BYTES
    )
    forwarder = _Forwarder(client)
    add_pages(application, authenticator.login_hint)
    application.router.add_get("/api/v1/session", _show_session)
    application.router.add_route("*", "/api/v1/{path:.+}", forwarder.forward)
    runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.5)
    await runner.setup()
    watcher = asyncio.create_task(forwarder.follow_current_manager())
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        yield f"http://127.0.0.1:{runner.addresses[0][1]}/#token={token}"
    finally:
        await cancel_and_wait(watcher)
        await runner.cleanup()


async def _show_session(request: web.Request) -> web.Response:
    return json_response(session_of(caller_of(request)))


class _Forwarder:
    """Forwards requests, and moves an open page away from a manager that hangs or has lost etcd."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._open_reads: set[asyncio.Transport] = set()

    async def forward(self, request: web.Request) -> web.StreamResponse:
        transport = request.transport
        if request.method != "GET" or transport is None:
            return await _forward(self._client, request)
        self._open_reads.add(transport)
        try:
            return await _forward(self._client, request)
        finally:
            self._open_reads.discard(transport)

    async def follow_current_manager(self) -> None:
        """After a switch, end the open reads so that the page repeats them. A change is never interrupted."""
        while True:
            await asyncio.sleep(_PROBE_INTERVAL_S)
            if self._open_reads and await self._client.prefer_current_manager():
                for transport in self._open_reads:
                    transport.abort()


async def _forward(client: ApiClient, request: web.Request) -> web.StreamResponse:
    headers = {name: request.headers[name] for name in _REQUEST_HEADERS if name in request.headers}
    try:
        upstream = await client.forward(request.method, request.path_qs, await request.read(), headers)
    except ApiUnreachable as error:
        return error_response(502, "unreachable", str(error).splitlines())
    async with upstream:
        response = web.StreamResponse(status=upstream.status)
        for name, value in upstream.headers.items():
            if name.lower() not in _DROPPED_RESPONSE_HEADERS:
                response.headers.add(name, value)
        with suppress(aiohttp.ClientError, OSError):
            await response.prepare(request)
            async for chunk in upstream.content.iter_any():
                await response.write(chunk)
            return response
    if request.transport:  # The browser must not take a truncated response for a complete one.
        request.transport.close()
    return response
