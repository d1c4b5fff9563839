# SPDX-License-Identifier: Apache-2.0
"""Serves `GET /.gtm/ready` over mutual TLS, so that other witnesses can check that this site is reachable.

DNS nodes run this server. Managers add `handle_ready` to their own.
"""

import ssl

from aiohttp import web

from gtm.monitor.witness.http_probe import READY_PATH

__all__ = ["READY_PATH", "ReadyServer", "handle_ready"]


async def handle_ready(_: web.Request) -> web.Response:
    """Return an uncacheable 200 response with an empty body."""
    return web.Response(headers={"cache-control": "no-store"})


class ReadyServer:
    """Listens on one address; `context` is a server context that requires a client certificate."""

    def __init__(self, address: str, port: int, context: ssl.SSLContext) -> None:
        self._address = address
        self._port = port
        self._context = context
        self._runner: web.AppRunner | None = None

    async def start(self) -> int:
        """Start listening and return the bound port. Raises OSError if the address cannot be bound."""
        application = web.Application()
        application.router.add_get(READY_PATH, handle_ready)
        runner = web.AppRunner(application, access_log=None, keepalive_timeout=600, shutdown_timeout=1)
        await runner.setup()
        self._runner = runner
        site = web.TCPSite(runner, self._address, self._port, ssl_context=self._context)
        await site.start()
        port: int = runner.addresses[0][1]
        return port

    async def stop(self) -> None:
        """Close the listener and all connections; idempotent."""
        runner, self._runner = self._runner, None
        if runner:
            await runner.cleanup()
