# SPDX-License-Identifier: Apache-2.0
"""Turns the alerts that DNS nodes report about their secondaries into messages. Pure."""

from collections import defaultdict

from gtm.control.notify.message import NotificationMessage, distinct_lines, one_line
from gtm.model.world import World

_MAX_PER_WRITE, _MAX_DETAILS = 4, 10


def secondary_changes(
    known_failing_secondaries: tuple[str, ...], world: World
) -> tuple[tuple[str, ...], list[NotificationMessage]]:
    """Return the failing secondaries to record, and a message for each difference from the known ones."""
    alerts = defaultdict[str, list[str]](list)
    for node, heartbeat in sorted(world.heartbeats.items()):
        for server, alert in (heartbeat.secondary_alerts or {}).items():
            alerts[server].append(f"DNS node {node}: {alert}")
    changed = sorted(alerts.keys() ^ set(known_failing_secondaries))[:_MAX_PER_WRITE]
    messages = []
    for server in changed:
        if server in alerts:
            kind, summary = "secondary.failed", f"Secondary DNS server {server} may serve old records"
        else:
            kind, summary = "secondary.recovered", f"No DNS node reports a problem with secondary {server}"
        details = distinct_lines(alerts.get(server, [])[:_MAX_DETAILS])
        messages.append(
            NotificationMessage(type=kind, summary=one_line(summary), details=details, name=one_line(server))
        )
    return tuple(sorted(set(known_failing_secondaries) ^ set(changed))), messages
