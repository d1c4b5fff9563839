# SPDX-License-Identifier: Apache-2.0
"""Derives the fleet-wide facts about gateways that the catalog depends on. Pure."""

from dataclasses import dataclass

from immutables import Map

from gtm.model.document import Document
from gtm.model.ids import ClusterName, DocumentKey
from gtm.model.report import ClusterProfile
from gtm.model.world import World
from gtm.xds.service_policies import count_gateways


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class GatewaySummary:
    """The facts, and the resources and profiles that they were derived from."""

    count: int
    """The number of gateways that enforce rate limits."""
    dns_only_clusters: frozenset[ClusterName]
    """The clusters that are known to have no gateway of gtm's, and so need no trust bundle."""
    documents: Map[DocumentKey, Document]
    profiles: Map[ClusterName, ClusterProfile]


def summarize_gateways(world: World, before: GatewaySummary | None = None) -> GatewaySummary:
    """Return the summary of `world`, which is `before` if resources and profiles are unchanged."""
    if before is not None and before.documents is world.documents and before.profiles is world.profiles:
        return before
    external = (
        name
        for name, profile in world.profiles.items()
        if all(gateway.is_foreign for gateway in profile.gateways)
    )
    return GatewaySummary(
        count=count_gateways(world),
        dns_only_clusters=world.agentless_clusters().union(external),
        documents=world.documents,
        profiles=world.profiles,
    )
