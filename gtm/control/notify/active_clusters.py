# SPDX-License-Identifier: Apache-2.0
"""Turns the moves of single-active services into messages. Pure."""

from collections import defaultdict
from collections.abc import Mapping

from gtm.control.notify.conditions import MAX_SERVICES
from gtm.control.notify.message import NotificationMessage, one_line
from gtm.incidents.wording import abbreviate_names
from gtm.model.world import World

_MAX_PER_WRITE = 4


def active_cluster_changes(
    known: Mapping[str, str], world: World
) -> tuple[dict[str, str], list[NotificationMessage]]:
    """Return each service's active cluster to record, and a message for each move between two clusters."""
    current = {str(key): record.cluster for key, record in world.active.items() if record.cluster}
    recorded = {service: known.get(service, cluster) for service, cluster in current.items()}
    moves = defaultdict[tuple[str, str], list[str]](list)
    for service, cluster in sorted(current.items()):
        if recorded[service] != cluster:
            moves[recorded[service], cluster].append(service)
    messages = []
    for (previous, cluster), services in sorted(moves.items())[:_MAX_PER_WRITE]:
        recorded |= dict.fromkeys(services, cluster)
        summary = f"The active cluster of {abbreviate_names(services)} moved from {previous} to {cluster}"
        messages.append(
            NotificationMessage(
                type="cluster.activated",
                summary=one_line(summary),
                cluster=cluster,
                services=tuple(services[:MAX_SERVICES]),
                service_count=len(services),
            )
        )
    return recorded, messages
