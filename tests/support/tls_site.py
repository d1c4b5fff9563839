# SPDX-License-Identifier: Apache-2.0
"""An aiohttp application behind TLS on loopback."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web


@asynccontextmanager
async def serving(application: web.Application, context: ssl.SSLContext) -> AsyncIterator[int]:
    """Serve the application and yield its port."""
    # With a timeout of 0, aiohttp would wait forever for a handler that hangs.
    runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.01)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
