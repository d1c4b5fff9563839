# SPDX-License-Identifier: Apache-2.0
"""Server-sent events: the state after each planning cycle, and every decision log entry.

Entries have ids, so a client that reconnects with `Last-Event-ID` misses none. If its entry has left the log,
the client gets a `reset` event. Slow clients are disconnected.
"""

import asyncio
import time

import msgspec
from aiohttp import web

from gtm.api.adapter import Routes
from gtm.api.auth.middleware import is_still_authenticated
from gtm.api.http.pagination import Page, Pager
from gtm.api.http.responses import query_choice
from gtm.control.manager import Manager
from gtm.control.views.decision_buffer import DecisionBuffer, Entry
from gtm.control.views.decision_log import Kind
from gtm.model.errors import ConfigError
from gtm.runtime.waiting import wait_for_event

KEEPALIVE_S = 5.0
MAX_STREAM_S = 900.0
"""Streams end after this time, so that the client must authenticate again."""
WRITE_TIMEOUT_S = 20.0
"""A client that reads nothing for this long is disconnected."""
_HEADERS = {"Content-Type": "text/event-stream", "Cache-Control": "no-store", "X-Accel-Buffering": "no"}


routes = Routes()


@routes.get("decisions")
async def list_decisions(
    decisions: DecisionBuffer, pager: Pager, *, kind: str = "", subject: str = ""
) -> Page[list[Entry]]:
    """List this process's decision log, newest first."""
    kind = query_choice("kind", kind, Kind)
    entries = [
        entry
        for entry in decisions.latest()
        if (not subject or subject == entry.subject or subject in {**entry.before, **entry.after})
        and (not kind or kind == entry.kind)
    ]
    return pager.page(entries, lambda entry: entry.id)


@routes.get("events", needs_state=False)
async def events(manager: Manager, decisions: DecisionBuffer, request: web.Request) -> web.StreamResponse:
    """Stream server-sent events: the state (unnamed), `decision`, `health`, `intent` and `reset`."""
    last_sent = decisions.last_number
    last_id = request.headers.get("Last-Event-ID", "")
    if len(last_id) > 100:
        raise ConfigError(["Last-Event-ID: is not a valid event id"])
    resume_after = decisions.number_of(last_id) if last_id else last_sent
    response = web.StreamResponse(headers=_HEADERS)
    await response.prepare(request)
    if request.method == "HEAD":
        return response
    changed = asyncio.Event()
    unsubscribers = manager.subscribe(lambda _cycle: changed.set()), decisions.subscribe(changed)
    deadline = time.monotonic() + MAX_STREAM_S
    state = b""
    last_write_at = 0.0
    try:
        if resume_after is None:
            await _write(response, b"event: reset\ndata: {}\n\n")
        else:
            last_sent = resume_after
        while time.monotonic() < deadline and await is_still_authenticated(request):
            changed.clear()
            entries = decisions.after(last_sent)
            last_sent = decisions.last_number
            lines = [b"event: reset\ndata: {}\n\n"] if entries is None else map(_encode_event, entries)
            previous_state = state
            state = b"data: " + msgspec.json.encode(_state(manager)) + b"\n\n"
            now = time.monotonic()
            messages = list(lines)
            if state != previous_state or now - last_write_at >= KEEPALIVE_S:
                messages.append(state)
            if messages:
                await _write(response, b"".join(messages))
                last_write_at = now
            await wait_for_event(changed, KEEPALIVE_S)
    except ConnectionError, TimeoutError:
        if request.transport:
            request.transport.abort()
    finally:
        for unsubscribe in unsubscribers:
            unsubscribe()
    return response


def _state(manager: Manager) -> dict[str, object]:
    return {
        "position": str(manager.world.position),
        "plan_time": manager.world.calendar.unix_time(manager.world.clock),
        "etcd_connected": manager.connected,
        "settled": manager.settled(),
        "digests": manager.digests(),
    }


def _encode_event(decision_log_entry: Entry) -> bytes:
    name = "decision" if decision_log_entry.kind == "shares" else decision_log_entry.kind
    return (
        f"event: {name}\nid: {decision_log_entry.id}\n".encode()
        + b"data: "
        + msgspec.json.encode(decision_log_entry)
        + b"\n\n"
    )


async def _write(response: web.StreamResponse, data: bytes) -> None:
    async with asyncio.timeout(WRITE_TIMEOUT_S):
        await response.write(data)
