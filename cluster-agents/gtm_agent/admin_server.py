# SPDX-License-Identifier: Apache-2.0
"""The agent's read-only HTTP server for /healthz, /readyz and /metrics."""

from collections.abc import Callable, Mapping

from aiohttp import web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from gtm.settings.address import ListenAddress

ReadyConditionsCallback = Callable[[], Mapping[str, bool]]


class AdminServer:
    """Serves the admin routes. /readyz lists `ready_conditions` and returns 200 only if all are true.

    /healthz returns 503 unless `is_alive`, so that a kubelet restarts the agent and a standby takes over.
    """

    def __init__(
        self,
        address: ListenAddress,
        registry: CollectorRegistry,
        ready_conditions: ReadyConditionsCallback,
        is_alive: Callable[[], bool] = lambda: True,
    ) -> None:
        self._address = address
        self._registry = registry
        self._conditions = ready_conditions
        self._is_alive = is_alive
        self._runner: web.AppRunner | None = None

    async def start(self) -> int:
        """Start the server and return its port. Raises OSError if the address cannot be bound."""
        application = web.Application()
        application.router.add_get("/healthz", self._healthz)
        application.router.add_get("/readyz", self._readyz)
        application.router.add_get("/metrics", self._metrics)
        self._runner = web.AppRunner(application, access_log=None, shutdown_timeout=1)
        await self._runner.setup()
        await web.TCPSite(self._runner, self._address.interface, self._address.port).start()
        port: int = self._runner.addresses[0][1]
        return port

    async def stop(self) -> None:
        """Stop the server. This is idempotent."""
        runner, self._runner = self._runner, None
        if runner:
            await runner.cleanup()

    async def _healthz(self, _: web.Request) -> web.Response:
        is_alive = self._is_alive()
        return web.json_response({"alive": is_alive}, status=200 if is_alive else 503)

    async def _readyz(self, _: web.Request) -> web.Response:
        conditions = dict(self._conditions())
        return web.json_response(conditions, status=200 if all(conditions.values()) else 503)

    async def _metrics(self, _: web.Request) -> web.Response:
        return web.Response(
            body=generate_latest(self._registry), headers={"content-type": CONTENT_TYPE_LATEST}
        )
