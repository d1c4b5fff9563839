# SPDX-License-Identifier: Apache-2.0
"""Converts a service's capacity settings to requests per second per endpoint."""

import math
from collections.abc import Mapping

from gtm.model.document import CapacityPart
from gtm.routing.inputs.service import ServiceInputs


def endpoint_rates(service: ServiceInputs, capacity: CapacityPart | None) -> Mapping[str, float]:
    """Return requests/s per healthy endpoint, by cluster. The result is empty if capacity is unknown.

    A per-cluster figure covers all of that cluster's endpoints. Other clusters use the service's per-endpoint
    figure, or else the average of the clusters that have a figure.
    """
    if capacity is None:
        return {}
    if not capacity.requests_per_second:
        rate = capacity.requests_per_second_per_endpoint
        return dict.fromkeys(service.cluster_names, rate) if rate is not None else {}
    totals = {name: service.counts_by_cluster[name].total for name in service.cluster_names}
    cluster_rates = {
        name: cluster_rate
        for name, cluster_rate in capacity.requests_per_second.items()
        if totals.get(name, 0) > 0
    }
    default_rate = capacity.requests_per_second_per_endpoint
    if default_rate is None:
        endpoint_count = sum(totals[name] for name in cluster_rates)
        if not endpoint_count:
            return {}
        default_rate = sum(cluster_rates.values()) / endpoint_count
    return {
        name: cluster_rates[name] / totals[name] if name in cluster_rates else default_rate
        for name in service.cluster_names
    }


def endpoints_needed(
    rps_by_source: Mapping[str, float], endpoint_rps_by_cluster: Mapping[str, float]
) -> float | None:
    """Return how many endpoints the demand needs, or None if demand or capacity is unknown."""
    if not rps_by_source or not endpoint_rps_by_cluster:
        return None
    needed = (
        sum(rps_by_source.values()) * len(endpoint_rps_by_cluster) / sum(endpoint_rps_by_cluster.values())
    )
    return needed if math.isfinite(needed) else None
