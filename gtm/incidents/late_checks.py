# SPDX-License-Identifier: Apache-2.0
"""The incident of a witness that cannot run its health checks as often as the services ask."""

from collections.abc import Iterator

from gtm.incidents.facts import LocalProcessHealth
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.syntax.quantity import render_duration
from gtm.model.world import World


def late_check_incidents(world: World, process_facts: LocalProcessHealth) -> Iterator[Incident]:
    heartbeats = world.member_heartbeats() if process_facts.is_etcd_connected else {}
    for name, heartbeat in heartbeats.items():
        if late := heartbeat.late_checks:
            yield Incident(
                id=f"checks-late/{name}",
                kind="checks-late",
                severity=IncidentSeverity.WARNING,
                summary=f"{name} cannot run its health checks every {render_duration(late.interval_s)}",
                clusters=() if heartbeat.roles else (name,),
                effect="It takes longer to see one service fail or recover.",
                reaction="A site that stops accepting connections still fails over on time, and the checks "
                "of an address that starts to fail go first.",
                next_step=f"Add CPU to {name}, or to a site whose TLS handshakes are slow. Or give services "
                "the same `healthCheck.host`, so that they share one request.",
            )
