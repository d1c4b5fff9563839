# SPDX-License-Identifier: Apache-2.0
"""The incident of a GlobalService that applies to nothing."""

from collections.abc import Iterator

from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.world import World
from gtm.policy.multicluster.unmatched_services import unmatched_services


def unmatched_service_incidents(world: World) -> Iterator[Incident]:
    for key, message in unmatched_services(world).items():
        yield Incident(
            id=f"service-unmatched/{key}",
            kind="service-unmatched",
            severity=IncidentSeverity.WARNING,
            summary=f"GlobalService/{key} applies to nothing: {message}",
            services=(str(key),),
            effect="Those services use the default routing, so a standby can get their clients.",
            next_step="Give the GlobalService the namespace and name of its service. "
            "If its application is gone, delete it.",
        )
