# SPDX-License-Identifier: Apache-2.0
"""The handler for `GET timeline`. It filters the stored events, and never writes."""

import re
import time

from msgspec.structs import replace

from gtm.api.adapter import Routes
from gtm.api.http.pagination import Page, Pager
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager import Manager
from gtm.control.timeline.events import MAX_AGE_S, EventKind, Timeline, TimelineEvent, newest_first
from gtm.control.timeline.storage import TimelineReader
from gtm.drill.scenarios.url_secrets import redact_drill_title, redact_urls
from gtm.model.errors import ConfigError

routes = Routes()


@routes.get("timeline")
async def timeline(
    manager: Manager, reader: TimelineReader, pager: Pager, *, since: str = "0", service: str = ""
) -> Page[Timeline]:
    """List failovers, shifts, returns, rollouts, drains, applies and drills, newest first."""
    if not re.fullmatch(r"[0-9]{1,11}(\.[0-9]+)?", since):
        raise ConfigError([f"since: {since[:20]!r} is not a Unix time in seconds"])
    stored = (await reader.read()).events_by_id.values()
    events = newest_first(event for event in stored if not (service and event.affects_nothing))
    if service:
        plan = manager.plan.services.get(service)
        if plan is None and not any(service in event.services for event in events):
            raise NotFound([f"{sanitize_input(service)}: there is no such service; see `gtm services`"])
        events = [event for event in events if event.affects(service, plan.clusters if plan else ())]
    oldest_s = max(float(since), time.time() - MAX_AGE_S)
    events = [event for event in events if event.updated_s >= oldest_s]
    page = pager.page(events, lambda event: event.id)
    return Page(Timeline(events=[_redacted(event) for event in page.body]), page.headers)


def _redacted(event: TimelineEvent) -> TimelineEvent:
    """Earlier releases stored the URLs in a drill's title and reasons with their secrets."""
    redact = redact_urls if event.kind is EventKind.DRILL else redact_drill_title
    steps = tuple(replace(step, text=redact(step.text)) for step in event.steps)
    return replace(event, summary=redact(event.summary), steps=steps)
