# SPDX-License-Identifier: Apache-2.0
"""Expires any cookie of gtm's that holds a token. Browsers would send it to every port of the host."""

import re

from aiohttp import web

_TOKEN_COOKIE = re.compile(r"(?:^|;)\s*(__Host-gtm|gtm-local(?:-[0-9a-f]+)?)=")


async def expire_token_cookies(request: web.Request, response: web.StreamResponse) -> None:
    """Handle `on_response_prepare`, so that errors and streams expire the cookies too."""
    for name in dict.fromkeys(_TOKEN_COOKIE.findall(";".join(request.headers.getall("Cookie", ())))):
        secure = "; Secure" if name.startswith("__Host-") else ""
        response.headers.add("Set-Cookie", f"{name}=; Max-Age=0; Path=/{secure}")
