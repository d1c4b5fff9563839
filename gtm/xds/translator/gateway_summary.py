# SPDX-License-Identifier: Apache-2.0
"""Derives the fleet-wide facts about gateways that the catalog depends on. Pure."""

from dataclasses import dataclass

from gtm.model.document import Document
from gtm.model.ids import ClusterName, DocumentKey
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile
from gtm.model.world import World
from gtm.xds.service_policies import count_gateways


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class FleetGatewayInventory:
    """The facts, and the resources and profiles that they were derived from."""

    gateway_count: int
    """The number of gateways that enforce rate limits."""
    dns_only_clusters: frozenset[ClusterName]
    """The clusters that are known to have no gateway of gtm's, and so need no trust bundle."""
    any_routes_by_host: bool = False
    """Whether calls can reach a gateway where the Host alone selects the service."""
    source_documents: Map[DocumentKey, Document]
    source_profiles: Map[ClusterName, ClusterProfile]


def summarize_gateways(
    world: World, previous_summary: FleetGatewayInventory | None = None
) -> FleetGatewayInventory:
    """Return the summary of `world`, which is `previous_summary` if resources and profiles are unchanged."""
    if (
        previous_summary is not None
        and previous_summary.source_documents is world.documents
        and previous_summary.source_profiles is world.profiles
    ):
        return previous_summary
    external = (
        name
        for name, profile in world.profiles.items()
        if all(gateway.is_foreign for gateway in profile.gateways)
    )
    return FleetGatewayInventory(
        gateway_count=count_gateways(world),
        dns_only_clusters=world.agentless_clusters().union(external),
        any_routes_by_host=any(
            gateway.routes_by_host for profile in world.profiles.values() for gateway in profile.gateways
        ),
        source_documents=world.documents,
        source_profiles=world.profiles,
    )
