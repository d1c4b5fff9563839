# SPDX-License-Identifier: Apache-2.0
"""The incident of exported routes whose hosts stay at their previous Gateways."""

from collections.abc import Iterator

from gtm.incidents.wording import abbreviate_names
from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.report import Exposure, UnresolvedParent
from gtm.model.world import World


def unresolved_parent_incidents(world: World) -> Iterator[Incident]:
    """Yield one incident for each cluster whose agent cannot resolve a route's parent."""
    by_cluster: dict[str, dict[str, tuple[UnresolvedParent, ...]]] = {}
    for key, reports in world.services.items():
        for cluster, report in reports.items():
            if isinstance(report.exposure, Exposure) and report.exposure.unresolved_parents:
                by_cluster.setdefault(cluster, {})[str(key)] = report.exposure.unresolved_parents
    for cluster in sorted(filter(world.has_member_agent, by_cluster)):
        entries = [entry for of_service in by_cluster[cluster].values() for entry in of_service]
        parents = abbreviate_names(sorted({entry.parent for entry in entries}))
        hosts = abbreviate_names(sorted({entry.host for entry in entries}))
        yield Incident(
            id=f"route-parent-unresolved/{cluster}",
            kind="route-parent-unresolved",
            severity=IncidentSeverity.WARNING,
            summary=f"the agent in {cluster} finds no Gateway for the routes attached to {parents}",
            services=tuple(sorted(by_cluster[cluster])),
            clusters=(cluster,),
            effect=f"Requests for {hosts} fail there if the previous Gateway no longer serves them.",
            reaction="DNS keeps the previous Gateway's addresses, which the agent has saved.",
            next_step="Check that the parent exists, that its Gateway allows and accepts it, "
            "and that the agent may list ListenerSets.",
        )
