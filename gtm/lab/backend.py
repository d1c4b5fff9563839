# SPDX-License-Identifier: Apache-2.0
"""A lab backend: an HTTP server for the endpoint addresses of one zone.

Every response names the cluster, zone and endpoint that served it. By default the backend responds at once
and never fails. A `BackendBehavior` adds service time, a concurrency limit or errors. Health checks are
exempt.
"""

import argparse
import asyncio
import heapq
import math
import random
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import msgspec
from aiohttp import web

from gtm.model.ids import FractionOfOne, RequestCount

HEALTH_PATH = "/healthz"
MAX_COUNTED_PATHS = 1000
_SHUTDOWN_S = 0.1


class BackendBehavior(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How a backend serves requests. Its capacity is `concurrency / service_time_s` requests a second."""

    service_time_s: float = 0.0
    concurrency: int = 0
    """Requests served at once, or 0 for no limit. Other requests queue in order of arrival."""
    error_rate: FractionOfOne = 0.0
    error_status: int = 503
    path: str = ""
    """Applies to this URL path only. If empty, applies to every path without a behavior of its own."""
    endpoint: str = ""
    """Applies only to requests that arrive at this IP address. If empty, applies to every endpoint."""
    host_prefix: str = ""
    """Applies only to requests whose Host header starts with this text."""

    def __post_init__(self) -> None:
        checks = {
            "the service time must be 0 or more seconds": 0 <= self.service_time_s < math.inf,
            "the concurrency must be 0 (no limit) or more": self.concurrency >= 0,
            "the error rate must be between 0 and 1": 0 <= self.error_rate <= 1,
            "the error status must be between 400 and 599": 400 <= self.error_status <= 599,
            "the path must start with /": self.path[:1] in {"", "/"},
        }
        if errors := [message for message, valid in checks.items() if not valid]:
            raise ValueError("; ".join(errors))

    @property
    def selector(self) -> tuple[str, str, str]:
        """Identifies the requests that this behavior applies to. A narrower selector sorts later."""
        return self.endpoint, self.path, self.host_prefix

    def matches(self, endpoint_ip: str, host_header: str, path: str) -> bool:
        return (
            self.endpoint in {"", endpoint_ip}
            and self.path in {"", path}
            and host_header.startswith(self.host_prefix)
        )


class RequestCounters(msgspec.Struct):
    """Requests since the backend started, without health checks."""

    seen: int = 0
    """Requests received."""
    completed: int = 0
    """Includes failed requests, and requests whose caller had left."""
    failed: int = 0
    by_method: dict[str, RequestCount] = msgspec.field(default_factory=Counter)
    by_path: dict[str, RequestCount] = msgspec.field(default_factory=Counter)
    """Only the first MAX_COUNTED_PATHS distinct paths."""


class BackendRequestQueue:
    """A first-in, first-out queue in front of a fixed number of workers.

    A request reserves its worker on arrival. Its work therefore costs capacity even if the caller leaves,
    and a busy machine does not lower the capacity.
    """

    def __init__(self, behavior: BackendBehavior) -> None:
        self.behavior = behavior
        self._busy_until: list[float] = []

    def enqueue(self, now: float) -> float:
        """Queue a request that arrives at `now`, and return the time at which it completes."""
        if not self.behavior.concurrency:
            return now + self.behavior.service_time_s
        if len(self._busy_until) == self.behavior.concurrency:
            now = max(now, heapq.heappop(self._busy_until))
        done_at = now + self.behavior.service_time_s
        heapq.heappush(self._busy_until, done_at)
        return done_at


class LabBackendServer:
    """One backend. All of its endpoints share its queues and counters."""

    def __init__(self, cluster: str, zone: str = "", *behaviors: BackendBehavior) -> None:
        self.counters = RequestCounters()
        self._identity = {"cluster": cluster, "zone": zone}
        self._queues: list[BackendRequestQueue] = []
        self._random = random.SystemRandom()
        self._runners: list[web.AppRunner] = []
        self.configure(*behaviors)

    def configure(self, *behaviors: BackendBehavior) -> None:
        """Replace all behaviors; the last one for a selector wins.

        An unchanged behavior keeps its queue. Requests that are already queued complete as scheduled.
        """
        existing_queues = {queue.behavior: queue for queue in self._queues}
        queues = {
            behavior.selector: existing_queues.get(behavior) or BackendRequestQueue(behavior)
            for behavior in behaviors
        }
        self._queues = [queues[selector] for selector in sorted(queues, reverse=True)]

    def application(self) -> web.Application:
        """The aiohttp application that serves every method and path."""
        application = web.Application()
        application.router.add_route("*", "/{path:.*}", self._handle)
        return application

    async def start(self, address: str = "127.0.0.1", port: int = 0) -> int:
        """Listen on one more endpoint and return its port. Port 0 picks a free port."""
        runner = await self._run(self.application())
        await web.TCPSite(runner, address, port, backlog=1024).start()
        return int(runner.addresses[0][1])

    async def start_control(self, socket: Path) -> None:
        """Serve `PUT /behaviors` (a JSON list) and `GET /counters` on a Unix socket."""

        async def put_behaviors(request: web.Request) -> web.Response:
            try:
                self.configure(*msgspec.json.decode(await request.read(), type=list[BackendBehavior]))
            except msgspec.DecodeError as error:
                raise web.HTTPBadRequest(text=str(error)) from error
            return web.Response(status=204)

        async def get_counters(_request: web.Request) -> web.Response:
            return web.Response(body=msgspec.json.encode(self.counters), content_type="application/json")

        application = web.Application()
        application.add_routes([web.put("/behaviors", put_behaviors), web.get("/counters", get_counters)])
        await web.UnixSite(await self._run(application), str(socket)).start()

    async def stop(self) -> None:
        """Close all endpoints and drop queued requests."""
        runners = self._runners
        self._runners = []
        await asyncio.gather(*(runner.cleanup() for runner in runners))

    async def _run(self, application: web.Application) -> web.AppRunner:
        runner = web.AppRunner(application, access_log=None, shutdown_timeout=_SHUTDOWN_S)
        await runner.setup()
        self._runners.append(runner)
        return runner

    async def _handle(self, request: web.Request) -> web.Response:
        transport = request.transport
        endpoint = transport.get_extra_info("sockname")[0] if transport else ""
        body = {**self._identity, "endpoint": endpoint}
        status = 200 if request.path == HEALTH_PATH else await self._work(request, endpoint)
        return web.Response(status=status, body=msgspec.json.encode(body), content_type="application/json")

    async def _work(self, request: web.Request, endpoint_ip: str) -> int:
        """Count the request, wait for its completion and return its status."""
        counters = self.counters
        path = request.path
        host = request.headers.get("Host", "")
        counters.seen += 1
        counters.by_method[request.method] += 1
        if path in counters.by_path or len(counters.by_path) < MAX_COUNTED_PATHS:
            counters.by_path[path] += 1
        status = 200
        if queue := next(
            (candidate for candidate in self._queues if candidate.behavior.matches(endpoint_ip, host, path)),
            None,
        ):
            now = time.monotonic()
            await asyncio.sleep(queue.enqueue(now) - now)
            if self._random.random() < queue.behavior.error_rate:
                counters.failed += 1
                status = queue.behavior.error_status
        counters.completed += 1
        return status


def make_application(cluster: str, zone: str) -> web.Application:
    """The application of a backend that responds at once."""
    return LabBackendServer(cluster, zone).application()


async def serve(
    cluster: str,
    zone: str,
    endpoints: list[tuple[str, int]],
    behaviors: Sequence[BackendBehavior] = (),
    control_socket: Path | None = None,
) -> None:
    """Serve all endpoints until cancelled."""
    backend = LabBackendServer(cluster, zone, *behaviors)
    try:
        if control_socket is not None:
            await backend.start_control(control_socket)
        for address, port in endpoints:
            await backend.start(address, port)
        await asyncio.Event().wait()
    finally:
        await backend.stop()


def main() -> None:
    """Entry point: --cluster C --zone Z [OPTIONS] ADDRESS:PORT…"""
    parser = argparse.ArgumentParser(description="A backend of the lab.")
    parser.add_argument("--cluster", required=True)
    parser.add_argument("--zone", required=True)
    parser.add_argument("--service-time", type=float, default=0.0, metavar="SECONDS", help="time per request")
    parser.add_argument("--concurrency", type=int, default=0, help="requests served at once; others queue")
    parser.add_argument("--error-rate", type=float, default=0.0, help="share of requests that fail, 0 to 1")
    parser.add_argument("--error-status", type=int, default=503, help="HTTP status of a failed request")
    parser.add_argument("--path", default="", help="apply the four options above to this URL path only")
    parser.add_argument(
        "--control", type=Path, metavar="SOCKET", help="Unix socket for PUT /behaviors and GET /counters"
    )
    parser.add_argument("endpoints", nargs="+", metavar="ADDRESS:PORT")
    arguments = parser.parse_args()
    try:
        behavior = BackendBehavior(
            service_time_s=arguments.service_time,
            concurrency=arguments.concurrency,
            error_rate=arguments.error_rate,
            error_status=arguments.error_status,
            path=arguments.path,
        )
    except ValueError as error:
        parser.error(str(error))
    pairs = [endpoint.rsplit(":", 1) for endpoint in arguments.endpoints]
    endpoints = [(host, int(port)) for host, port in pairs]
    asyncio.run(serve(arguments.cluster, arguments.zone, endpoints, [behavior], arguments.control))


if __name__ == "__main__":
    main()
