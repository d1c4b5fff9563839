# SPDX-License-Identifier: Apache-2.0
"""Decides from a manager's status and plan whether a new lab is ready for drills."""

from collections.abc import Mapping

from gtm.api.schemas.fleet import Status


def unsteady_reasons(status: Status) -> list[str]:
    """Return the reasons why a new fleet is not yet steady.

    If witnesses probe a gateway before it listens, its cluster briefly leaves rotation. No drill can start
    until it has ramped up again.
    """
    reasons = [f"{witness.name} can't vote" for witness in status.witnesses if not witness.may_vote]
    reasons += [f"{gateway.gateway} isn't ready" for gateway in status.gateways if gateway.state != "SYNCED"]
    reasons += [
        f"{cluster.name} is not yet reachable by all witnesses"
        for cluster in status.clusters
        if cluster.sides_out or cluster.links_down or cluster.gateways_in != cluster.gateways
    ]
    if not reasons and status.next_change_at is not None:
        reasons = ["traffic is still ramping up"]
    return reasons


def is_cluster_serving(cluster_plan: Mapping[str, object] | None) -> bool:
    """Return whether the cluster has healthy endpoints and both ingress and public gateways."""
    return bool(
        cluster_plan
        and cluster_plan.get("ingress_gateways")
        and cluster_plan.get("public_gateways")
        and cluster_plan["healthy"]
    )
