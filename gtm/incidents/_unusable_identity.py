# SPDX-License-Identifier: Apache-2.0
"""The incident of an agent whose identity files Envoy cannot use."""

from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.vote import WitnessHeartbeat


def unusable_identity_incident(cluster: str, heartbeat: WitnessHeartbeat) -> Incident:
    calls = "still work" if heartbeat.keeps_usable_identity else "fail"
    return Incident(
        id=f"identity-unusable/{cluster}",
        kind="identity-unusable",
        severity=IncidentSeverity.CRITICAL,
        summary=f"the gateways of {cluster} cannot use their identity files: {heartbeat.unusable_identity}",
        clusters=(cluster,),
        effect=(
            f"Calls to and from other clusters {calls}. Gateways read these files to reach their agent, "
            "so a restarted one may not serve."
        ),
        reaction="The agent keeps its last usable identity." if heartbeat.keeps_usable_identity else "",
        next_step="Replace its identity files, then run `gtm doctor`.",
    )
