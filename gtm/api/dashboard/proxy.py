# SPDX-License-Identifier: Apache-2.0
"""Serves the dashboard on the operator's machine, and forwards its API requests with the operator's identity.

The browser logs in with a token that only this process knows. Its token and cookies never reach a manager.
"""

from contextlib import suppress
from functools import partial

import aiohttp
from aiohttp import web

from gtm.api.auth.middleware import OwnerAuthenticator, show_session
from gtm.api.client import ApiClient, ApiUnreachable
from gtm.api.dashboard.pages import add_pages
from gtm.api.http.responses import error_middleware, error_response
from gtm.api.http.route import MAX_BODY_BYTES

_REQUEST_HEADERS = ("Accept", "Content-Type", "If-Match", "If-None-Match", "Last-Event-ID")
_DROPPED_RESPONSE_HEADERS = frozenset(
    {"connection", "content-encoding", "content-length", "keep-alive", "set-cookie", "transfer-encoding"}
)


def proxy_application(client: ApiClient, browser_login_token: str, user_display_name: str) -> web.Application:
    authenticator = OwnerAuthenticator(
        browser_login_token, user_display_name, login_hint="the token in the link of `gtm dashboard`"
    )
    application = web.Application(
        middlewares=[error_middleware, authenticator.admit], client_max_size=MAX_BODY_BYTES
    )
    add_pages(application, authenticator.login_hint)
    application.router.add_get("/api/v1/session", show_session)
    application.router.add_route("*", "/api/v1/{path:.+}", partial(_forward, client))
    return application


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
