# SPDX-License-Identifier: Apache-2.0
"""Serves the dashboard's static files, without authentication. They contain no secrets.

The security headers forbid cross-origin loads, inline scripts and framing. A request path is never used as a
file path.
"""

import html
from importlib.resources import files

from aiohttp import web

from gtm.api.auth.middleware import DASHBOARD_PREFIX, Authenticator
from gtm.api.auth.stale_cookies import expire_token_cookies

_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
_TYPES["LICENSE"] = "text/plain"  # of the vendored uplot.js and uplot.css
_HEADERS = {
    "Cache-Control": "no-cache",
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}


def add_pages(application: web.Application, login_hint: str = Authenticator.login_hint) -> None:
    """Register `/` and the dashboard's files, which are read once. The login form asks for `login_hint`."""
    pages = {}
    for file in files(__package__).joinpath("static").iterdir():
        content_type = _TYPES.get(file.name.rpartition(".")[2])
        if content_type:
            pages[file.name] = (file.read_bytes(), content_type)
    index, index_type = pages["index.html"]
    pages["index.html"] = (index.replace(b"{login_hint}", html.escape(login_hint).encode()), index_type)

    async def serve(request: web.Request) -> web.Response:
        body, content_type = pages.get(request.match_info.get("file", "index.html"), (None, ""))
        if body is None:
            raise web.HTTPNotFound
        return web.Response(body=body, content_type=content_type, charset="utf-8", headers=_HEADERS)

    application.on_response_prepare.append(expire_token_cookies)
    application.router.add_get("/", serve)
    application.router.add_get(DASHBOARD_PREFIX + "{file}", serve)
