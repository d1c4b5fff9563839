# SPDX-License-Identifier: Apache-2.0
"""Computes a cluster's load limit for a service and the convex cost of adding load to it.

The limit is healthy endpoints times requests/s per endpoint times the target utilisation, scaled by any ramp
or drain. Load below the limit is free. Above it, each step costs more than the previous one.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

lazy import numpy as np

from gtm.model.document import CapacityPart
from gtm.policy.costs.cost_matrix import MAX_PATH_COST, IntMatrix
from gtm.routing.flow_instance import UNLIMITED
from gtm.routing.inputs.service import ServiceInputs
from gtm.runtime.arrays import FloatArray

PRIORITY_COST = MAX_PATH_COST
"""The cost of one lower position in a configured order. It exceeds the cost of any distance."""
OVER_CAP_COST = 150 * MAX_PATH_COST
"""The cost of exceeding a ramp, drain or weight. It outweighs any order, but not an overload."""
OVERLOAD_COST = 600 * MAX_PATH_COST
"""The cost of the first step above a limit. Each further step adds the same amount."""
OVERLOAD_STEP_WIDTHS = (0.1, 0.15, 0.25, 0.5, 1.0, 2.0)
"""The widths of the steps above a limit, as multiples of the limit."""
EVEN_STEPS = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRpsLimits:
    """A cluster's limit, extra capacity from degraded endpoints, minimum and hard maximum, in requests/s."""

    soft_limit_rps: float
    degraded_endpoints_rps: float
    min_rps: float
    max_rps: float


def load_limits_of(
    service: ServiceInputs,
    capacity: CapacityPart,
    rps_per_endpoint: float,
    cluster_name: str,
    ramp_or_drain_percent: int,
    *,
    ignores_health: bool = False,
) -> ClusterRpsLimits:
    """Return a cluster's limits at this ramp or drain percentage."""
    counts = service.counts_by_cluster[cluster_name]
    target_rate = rps_per_endpoint * capacity.target_utilisation
    uses_all = ignores_health or service.active_overrides[cluster_name].force_up is not None
    bounds = capacity.limits.get(cluster_name)
    limit = (counts.total if uses_all else counts.healthy) * target_rate * ramp_or_drain_percent / 100
    max_rps = bounds.at_most if bounds is not None and bounds.at_most is not None else math.inf
    min_rps = bounds.at_least if bounds is not None and bounds.at_least is not None else 0.0
    limit = min(limit, max_rps)
    return ClusterRpsLimits(
        soft_limit_rps=limit,
        degraded_endpoints_rps=0.0
        if uses_all
        else min(counts.degraded * target_rate * ramp_or_drain_percent / 100, max_rps - limit),
        min_rps=min(min_rps * ramp_or_drain_percent / 100, limit),
        max_rps=max_rps,
    )


def limit_scale_factor(
    total_demand_rps: float, cluster_limits: Sequence[ClusterRpsLimits], *, equalize_utilization: bool
) -> float:
    """Return the factor by which all limits must grow to hold the demand, or 1 if they already do.

    With `equalize_utilization`, limits also shrink, so that all clusters reach the same utilisation. Hard
    maximums never grow.
    """
    total_limit = sum(limits.soft_limit_rps for limits in cluster_limits)
    if total_limit <= 0 or (total_demand_rps <= total_limit and not equalize_utilization):
        return 1.0
    limit_factor = total_demand_rps / total_limit
    for _ in cluster_limits:
        capped = [
            limits for limits in cluster_limits if limits.soft_limit_rps * limit_factor > limits.max_rps
        ]
        uncapped_limit = sum(
            limits.soft_limit_rps
            for limits in cluster_limits
            if limits.soft_limit_rps * limit_factor <= limits.max_rps
        )
        if not capped or uncapped_limit <= 0:
            break
        next_factor = (total_demand_rps - sum(limits.max_rps for limits in capped)) / uncapped_limit
        if next_factor <= limit_factor:
            break
        limit_factor = next_factor
    return limit_factor


def cost_steps(
    cluster_limits: Sequence[ClusterRpsLimits],
    solver_units_per_rps: float,
    limit_factor: float,
    *,
    equalize_utilization: bool,
) -> tuple[IntMatrix, tuple[int, ...]]:
    """Return the convex cost steps: their widths (one row per cluster) and the unit cost of each.

    The steps are the minimum (at a negative cost), the limit, degraded endpoints, and increasing overload.
    """
    max_rps = np.array([limits.max_rps for limits in cluster_limits])
    limit = np.minimum([limits.soft_limit_rps * limit_factor for limits in cluster_limits], max_rps)
    min_rps = np.minimum([limits.min_rps for limits in cluster_limits], limit)
    degraded_capacity_rps = np.array([limits.degraded_endpoints_rps for limits in cluster_limits])
    steps: list[tuple[IntMatrix, int]] = []
    if min_rps.any():
        steps.append((_to_solver_units(min_rps * solver_units_per_rps), -OVER_CAP_COST // 2))
    width = _to_solver_units((limit - min_rps) * solver_units_per_rps)
    if equalize_utilization:
        steps += [
            (width * (k + 1) // EVEN_STEPS - width * k // EVEN_STEPS, k * PRIORITY_COST // (2 * EVEN_STEPS))
            for k in range(EVEN_STEPS)
        ]
    else:
        steps.append((width, 0))
    steps.append((_to_solver_units(degraded_capacity_rps * solver_units_per_rps), OVERLOAD_COST // 2))
    base = np.maximum(limit + degraded_capacity_rps, 0.0)
    remaining = _to_solver_units((max_rps - base) * solver_units_per_rps)
    for number, step in enumerate(OVERLOAD_STEP_WIDTHS, start=1):
        taken = np.minimum(remaining, _to_solver_units(base * step * solver_units_per_rps))
        steps.append((taken, number * OVERLOAD_COST))
        remaining = remaining - taken
    steps.append((remaining, (len(OVERLOAD_STEP_WIDTHS) + 1) * OVERLOAD_COST))
    return np.stack([width for width, _ in steps], axis=1), tuple(step_cost for _, step_cost in steps)


def _to_solver_units(fractional_units: FloatArray) -> IntMatrix:
    """Convert amounts to whole solver units. The amounts must not be NaN."""
    return np.minimum(np.maximum(fractional_units, 0.0), float(UNLIMITED)).astype(np.int64)
