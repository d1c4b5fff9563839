# SPDX-License-Identifier: Apache-2.0
"""Compares the addresses in the plan with live DNS answers. Pure.

During a migration to gtm, a service stays in observe mode until all differences are intended.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum

import msgspec

from gtm.model.plan import RoutingPlan, SourceKind


class Agreement(StrEnum):
    """How live answers compare with the plan. A steering server may return only some addresses."""

    SAME = "same"
    """All live addresses are in the plan."""
    DIFFERENT = "different"
    """Some live addresses are not in the plan."""
    ABSENT = "absent"
    """The plan has addresses, but live DNS has none."""
    EMPTY = "empty"
    """Neither has an address."""


class HostComparison(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one host. `planned` maps each address, across all localities, to its cluster."""

    service: str
    host: str
    agreement: Agreement
    live: tuple[str, ...]
    """The addresses that live DNS returns."""
    planned: dict[str, str]


def planned_addresses(plan: RoutingPlan, service: str) -> dict[str, str]:
    """Return the addresses that any client locality may receive, each with its cluster."""
    clusters_by_address: dict[str, str] = {}
    service_plan = plan.services[service]
    for route in service_plan.routes:
        if route.source.kind is not SourceKind.CLIENTS:
            continue
        for target in route.targets:
            usable = service_plan.clusters[target.cluster].public_gateways
            for gateway in plan.clusters[target.cluster].gateways:
                if gateway.name in usable:
                    clusters_by_address |= dict.fromkeys(gateway.addresses, target.cluster)
        if not route.targets:
            clusters_by_address |= dict.fromkeys(service_plan.fallback_addresses, "fallback")
    return dict(sorted(clusters_by_address.items()))


def compare_host(
    service: str, host: str, planned_cluster_by_address: Mapping[str, str], live_addresses: Collection[str]
) -> HostComparison:
    if not live_addresses:
        agreement = Agreement.ABSENT if planned_cluster_by_address else Agreement.EMPTY
    else:
        agreement = (
            Agreement.SAME
            if set(live_addresses) <= planned_cluster_by_address.keys()
            else Agreement.DIFFERENT
        )
    return HostComparison(
        service=service,
        host=host,
        agreement=agreement,
        live=tuple(sorted(live_addresses)),
        planned=dict(planned_cluster_by_address),
    )
