# SPDX-License-Identifier: Apache-2.0
"""The incident of a witness that cannot run its health checks on time."""

from collections.abc import Iterator

from gtm.incidents.facts import LocalProcessHealth
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.world import World


def late_check_incidents(world: World, process_facts: LocalProcessHealth) -> Iterator[Incident]:
    heartbeats = world.member_heartbeats() if process_facts.is_etcd_connected else {}
    for name, heartbeat in heartbeats.items():
        if heartbeat.late_checks:
            yield Incident(
                id=f"checks-late/{name}",
                kind="checks-late",
                severity=IncidentSeverity.WARNING,
                summary=f"{name} cannot run its health checks on time",
                clusters=() if heartbeat.roles else (name,),
                effect="It takes longer to see a service, a gateway or a site fail or recover.",
                reaction="The witness fails no check for its own delay. Gateway probes go first, and then "
                "the checks of an address that starts to fail.",
                next_step=f"Add CPU to {name}, or to a site whose TLS handshakes are slow. Or give services "
                "the same `healthCheck.host`, so that they share one request.",
            )
