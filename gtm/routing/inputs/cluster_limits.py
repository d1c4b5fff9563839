# SPDX-License-Identifier: Apache-2.0
"""Reads the ceilings: limits that apply to all services of a cluster together.

`gtm.routing.optimizer.shared_limits` decides how services share a binding ceiling.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum

import msgspec

from gtm.health.fleet import ClusterView
from gtm.model.document import CapacityPart, ClusterLimitsPart
from gtm.model.report import Gateway, GatewayLimits
from gtm.model.world import World

TOLERANCE = 1.005
"""Shares are whole percentages, so a load may slightly exceed a ceiling before the ceiling binds."""


class CeilingQuantity(StrEnum):
    """The quantity that a ceiling limits: all served requests, or requests or megabits through gateways."""

    SERVED = "served"
    INGRESS = "ingress"
    MEGABITS = "megabits"


ClusterCeilingKey = tuple[str, CeilingQuantity]
"""A cluster name and the quantity that is limited."""
ClusterCeilings = Mapping[ClusterCeilingKey, float]
"""Requests or megabits per second."""


def ceilings_of(world: World, cluster_views: Mapping[str, ClusterView]) -> ClusterCeilings:
    """Return the ceilings from Cluster resources, and those that agents report for gateways in use."""
    ceilings: dict[ClusterCeilingKey, float] = {}
    for name, cluster in world.clusters().items():
        limits = cluster.spec.limits or ClusterLimitsPart()
        gateways = _gateways_in_use(cluster_views[name]) if name in cluster_views else ()
        amounts = {
            CeilingQuantity.SERVED: limits.requests_per_second,
            CeilingQuantity.INGRESS: limits.ingress_requests_per_second
            or _combined_limit(gateways, lambda gateway_limits: gateway_limits.requests_per_second),
            CeilingQuantity.MEGABITS: limits.ingress_megabits_per_second
            or _combined_limit(gateways, lambda gateway_limits: gateway_limits.megabits_per_second),
        }
        ceilings |= {(name, meter): amount for meter, amount in amounts.items() if amount is not None}
    return ceilings


def ceiling_use_per_request(capacity: CapacityPart | None, meter: CeilingQuantity) -> float:
    """Return how much one request counts towards a ceiling. For bandwidth, an unknown size counts as 0."""
    if meter is not CeilingQuantity.MEGABITS:
        return 1.0
    size = capacity.kilobytes_per_request if capacity is not None else None
    return (size or 0.0) * 8 / 1000


def render_cluster_ceiling(meter: CeilingQuantity, rps_or_mbps: float) -> str:
    """Format a ceiling with its unit."""
    return f"{rps_or_mbps:.0f} {'Mbit/s' if meter is CeilingQuantity.MEGABITS else 'requests/s'}"


def _gateways_in_use(view: ClusterView) -> tuple[Gateway, ...]:
    names = {*view.verdict.ingress_gateways, *view.verdict.public_gateways}
    return tuple(gateway for gateway in view.verdict.gateways if gateway.name in names)


def _combined_limit(
    gateway_instances: Iterable[Gateway], get_limit: Callable[[GatewayLimits], float | None]
) -> float | None:
    """Return the gateways' combined limit, or None unless each reports a valid figure."""
    amounts = [
        get_limit(gateway.limits) if gateway.limits is not msgspec.UNSET else None
        for gateway in gateway_instances
    ]
    known = [amount for amount in amounts if amount is not None and 0 < amount < math.inf]
    return sum(known) if known and len(known) == len(amounts) else None


def exceeds_any_ceiling(
    ceilings: ClusterCeilings, loads_per_service: Iterable[Mapping[ClusterCeilingKey, float]]
) -> bool:
    total = dict.fromkeys(ceilings, 0.0)
    for service_loads in loads_per_service:
        for ceiling, load in service_loads.items():
            if ceiling in total:
                total[ceiling] += load
    return any(load > ceilings[ceiling] * TOLERANCE for ceiling, load in total.items())
