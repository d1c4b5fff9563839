# SPDX-License-Identifier: Apache-2.0
"""Middleware that holds a request until this process's state includes the changes that came before it.

Without it, a process would report an empty fleet after its start, and a missing override just after a drain.
Reads and dry runs fall back to the last known state. A change, or a read that prepares one, is rejected.
"""

import asyncio
from contextlib import suppress

import msgspec
from aiohttp import web
from aiohttp.typedefs import Middleware

from gtm.api.client import CURRENT_STATE_HEADER
from gtm.api.http.responses import Handler, error_response
from gtm.api.http.route import ApiRoute, declared_route
from gtm.api.roles import Role
from gtm.control.api_backend import ApiBackend
from gtm.control.manager import wait_for_revision, wait_for_state
from gtm.control.writes import audit_store
from gtm.model.errors import StoreUnavailable

_WAIT_S = 5.0
"""How long a request waits for the first state. This is shorter than any client's timeout."""
_READ_WAIT_S = 1.0
"""How long a read or a dry run waits for earlier changes."""
_TICK_WAIT_S = 8.0
"""How long a change waits for the first tick of plan time after a start or an outage. It then proceeds."""


class _DryRun(msgspec.Struct):
    dry_run: bool = False


def readiness_middleware(manager: ApiBackend) -> Middleware:
    """Delay a request until `manager` has current state, and respond with 503 if it cannot be served."""

    @web.middleware
    async def require_state(request: web.Request, handler: Handler) -> web.StreamResponse:
        route = declared_route(request)
        if route is None or not route.needs_state:
            return await _handle(manager, request, handler)
        if not (manager.ready or await _becomes_ready(manager)):
            return _not_ready_response(manager, f"{manager.name} has not loaded any state yet")
        if CURRENT_STATE_HEADER in request.headers or await _is_change(request, route):
            if problem := await _catch_up(manager, route.wait_for_earlier_changes_s):
                return _not_ready_response(manager, f"{problem}. Nothing was changed")
            await wait_for_state(manager, lambda _world: not manager.is_plan_time_behind(), _TICK_WAIT_S)
        elif manager.connected:
            await _catch_up(manager, _READ_WAIT_S)
        return await _handle(manager, request, handler)

    return require_state


async def _handle(manager: ApiBackend, request: web.Request, handler: Handler) -> web.StreamResponse:
    """Add the advice for an etcd outage to the error of a read."""
    try:
        return await handler(request)
    except StoreUnavailable as error:
        if request.method != "GET":
            raise
        raise StoreUnavailable(f"{error}{_outage_advice(manager)}") from error


async def _catch_up(manager: ApiBackend, timeout_s: float) -> str:
    """Wait until the manager's state includes every finished change. Return why it does not, or ""."""
    problem = f"etcd did not respond to {manager.name}"
    try:
        async with asyncio.timeout(timeout_s):
            revision = await audit_store.last_change_revision(manager.store)
            problem = f"{manager.name} has not loaded the latest change"
            await wait_for_revision(manager, revision)
    except TimeoutError:
        return f"{problem} within {timeout_s:g} s"
    except StoreUnavailable as error:
        return str(error)
    return ""


async def _is_change(request: web.Request, route: ApiRoute) -> bool:
    if route.required_role is Role.VIEWER:
        return False
    try:
        return not msgspec.json.decode(await request.read(), type=_DryRun).dry_run
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return False  # the handler rejects this body


def _not_ready_response(manager: ApiBackend, problem: str) -> web.Response:
    """Return a 503 whose `Retry-After` tells a client that it can safely repeat the request."""
    message = f"{problem}. Try again, or check `gtm status` and etcd{_outage_advice(manager)}"
    response = error_response(503, "unavailable", [message])
    response.headers["Retry-After"] = "1"
    return response


def _outage_advice(manager: ApiBackend) -> str:
    """Return a further line for an error message, if an etcd outage has become an incident."""
    outages = (each for each in manager.incident_tracker.latest if each.kind == "etcd-unreachable")
    return "".join(f"\n{incident.summary}. {incident.next_step}" for incident in outages)


async def _becomes_ready(manager: ApiBackend) -> bool:
    planned = asyncio.Event()
    unsubscribe = manager.subscribe(lambda _cycle: planned.set())
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                await planned.wait()
    finally:
        unsubscribe()
    return manager.ready
