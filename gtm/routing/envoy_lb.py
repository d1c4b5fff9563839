# SPDX-License-Identifier: Apache-2.0
"""A model of Envoy's load balancer that predicts how a gateway divides traffic.

Priority loads, locality weights and panic follow Envoy's code (load_balancer_impl.cc:
recalculatePerPriorityState, recalculatePerPriorityPanic, recalculateLoadInTotalPanic, hostSourceToUse;
locality_wrr.cc: effectiveLocalityWeight), even where its documentation differs.
tests/integration/gateways/test_envoy_lb.py checks the model against a live Envoy.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from gtm.model.ids import WholePercent


@dataclass(frozen=True, slots=True)
class PriorityLevel:
    """Host counts of one priority. `healthy`, `degraded` and `excluded` are disjoint parts of `hosts`.

    Envoy excludes hosts whose status is DRAINING. With `weighted_priority_health` counts are sums of weights.
    """

    hosts: int
    healthy: int
    degraded: int = 0
    excluded: int = 0


@dataclass(frozen=True, slots=True)
class LocalityHosts:
    """The weight (0 if unset) and host counts of one locality, counted as in `PriorityLevel`."""

    weight: int
    hosts: int
    healthy: int
    degraded: int = 0
    excluded: int = 0


@dataclass(frozen=True, slots=True)
class PriorityLoads:
    """Integer percents and panic, one per level. Healthy and degraded loads together sum to 100."""

    healthy: tuple[WholePercent, ...]
    degraded: tuple[WholePercent, ...]
    panic: tuple[bool, ...]


@dataclass(frozen=True, slots=True)
class LocalityLoad:
    """The percentages of all requests that one locality's hosts receive.

    `healthy_percent` and `degraded_percent` are split evenly over hosts in that state, and `panic_percent`
    over all hosts.
    """

    healthy_percent: float = 0.0
    degraded_percent: float = 0.0
    panic_percent: float = 0.0

    @property
    def total(self) -> float:
        return self.healthy_percent + self.degraded_percent + self.panic_percent


@dataclass(frozen=True, slots=True)
class AssignmentLoads:
    """The load of each locality by priority. `rejected_percent` is the percentage that gets a 503."""

    priorities: PriorityLoads
    localities_by_priority: tuple[tuple[LocalityLoad, ...], ...]
    rejected_percent: float


def priority_loads(
    levels: Sequence[PriorityLevel],
    *,
    overprovisioning_percent: int = 140,
    panic_threshold_percent: float = 50,
) -> PriorityLoads:
    """Return each priority's share of requests exactly as Envoy computes it. No levels give empty tuples.

    The threshold is a whole percentage up to 100. Like Envoy, this divides, multiplies and then truncates it,
    so 29 becomes 28.
    """
    if not levels:
        return PriorityLoads((), (), ())
    threshold = int(100 * (min(100, panic_threshold_percent) / 100))
    healthy = [
        availability(level.healthy, _eligible_hosts(level), overprovisioning_percent) for level in levels
    ]
    degraded = [
        availability(level.degraded, _eligible_hosts(level), overprovisioning_percent) for level in levels
    ]
    total = min(100, sum(healthy) + sum(degraded))
    panic = tuple(total != 100 and _available_percent(level) < threshold for level in levels)
    zeros = (0,) * len(levels)
    if all(panic):
        return PriorityLoads(_split_by_host_count(levels), zeros, panic)
    if total == 0:  # panic is off: Envoy sends everything to the first level, which rejects it
        return PriorityLoads((100, *zeros[1:]), zeros, panic)
    loads = distribute_load(healthy, degraded)
    return PriorityLoads(loads[0], loads[1], panic)


def assignment_loads(
    localities_by_priority: Sequence[Sequence[LocalityHosts]],
    *,
    overprovisioning_percent: int = 140,
    panic_threshold_percent: float = 50,
    locality_weighted: bool = True,
) -> AssignmentLoads:
    """Return the load of each locality by priority, assuming equal host weights within a locality.

    `locality_weighted` means that the Envoy cluster has `locality_weighted_lb_config`. Without it, a
    priority's hosts share its load evenly and locality weights are ignored.
    """
    loads = priority_loads(
        [_priority_level(level) for level in localities_by_priority],
        overprovisioning_percent=overprovisioning_percent,
        panic_threshold_percent=panic_threshold_percent,
    )
    locality_loads = tuple(
        _panic_loads(level, load) if panics else _level_loads(level, load, degraded, overprovisioning_percent)
        for level, load, degraded, panics in zip(
            _clear_unused_weights(localities_by_priority, locality_weighted),
            loads.healthy,
            loads.degraded,
            loads.panic,
            strict=True,
        )
    )
    assigned_percent = sum(load.total for level_loads in locality_loads for load in level_loads)
    return AssignmentLoads(loads, locality_loads, max(0.0, 100.0 - assigned_percent))


def availability(available_hosts: int, eligible_hosts: int, overprovisioning_percent: int = 140) -> int:
    """Return the percentage of load (0 to 100) that `available_hosts` of `eligible_hosts` hosts may carry; 0
    without hosts.
    """
    return min(100, overprovisioning_percent * available_hosts // eligible_hosts) if eligible_hosts > 0 else 0


def effective_weight(
    weight: int, available_hosts: int, eligible_hosts: int, overprovisioning_percent: int = 140
) -> float:
    """Return a locality's weight scaled by its availability, or 0 if it has no hosts."""
    if eligible_hosts <= 0:
        return 0.0
    return weight * min(1.0, overprovisioning_percent / 100.0 * (available_hosts / eligible_hosts))


def distribute_load(
    healthy_capacity_percents: Sequence[int], degraded_capacity_percents: Sequence[int]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Assign load to healthy capacity in order, then to degraded. The first level gets the rounding error.

    All loads are zero if all availabilities are zero.
    """
    total = min(100, sum(healthy_capacity_percents) + sum(degraded_capacity_percents))
    if total == 0:
        return (0,) * len(healthy_capacity_percents), (0,) * len(degraded_capacity_percents)
    remaining = 100
    loads: list[list[int]] = []
    for available in (healthy_capacity_percents, degraded_capacity_percents):
        level_loads = []
        for percent in available:
            level_loads.append(min(remaining, percent * 100 // total))
            remaining -= level_loads[-1]
        loads.append(level_loads)
    remainder_receivers = (
        healthy_capacity_percents if any(healthy_capacity_percents) else degraded_capacity_percents
    )
    first = next(index for index, percent in enumerate(remainder_receivers) if percent > 0)
    loads[0 if remainder_receivers is healthy_capacity_percents else 1][first] += remaining
    return tuple(loads[0]), tuple(loads[1])


def _eligible_hosts(level: PriorityLevel) -> int:
    return level.hosts - level.excluded


def _available_percent(level: PriorityLevel) -> float:
    eligible = _eligible_hosts(level)
    return 100.0 * level.healthy / eligible + 100.0 * level.degraded / eligible if eligible > 0 else 0.0


def _priority_level(level_localities: Sequence[LocalityHosts]) -> PriorityLevel:
    return PriorityLevel(
        hosts=sum(locality.hosts for locality in level_localities),
        healthy=sum(locality.healthy for locality in level_localities),
        degraded=sum(locality.degraded for locality in level_localities),
        excluded=sum(locality.excluded for locality in level_localities),
    )


def _clear_unused_weights(
    localities_by_priority: Sequence[Sequence[LocalityHosts]], locality_weighted: bool
) -> Sequence[Sequence[LocalityHosts]]:
    """Return the levels, with weights cleared unless locality-weighted balancing is on."""
    return (
        localities_by_priority
        if locality_weighted
        else [[replace(locality, weight=0) for locality in level] for level in localities_by_priority]
    )


def _panic_loads(level_localities: Sequence[LocalityHosts], load_percent: int) -> tuple[LocalityLoad, ...]:
    return tuple(
        LocalityLoad(panic_percent=share)
        for share in _split(load_percent, [locality.hosts for locality in level_localities])
    )


def _level_loads(
    level_localities: Sequence[LocalityHosts],
    healthy_load_percent: int,
    degraded_load_percent: int,
    overprovisioning_percent: int,
) -> tuple[LocalityLoad, ...]:
    splits = [
        _split_by_weight(level_localities, load, available_hosts, overprovisioning_percent)
        for load, available_hosts in (
            (healthy_load_percent, [locality.healthy for locality in level_localities]),
            (degraded_load_percent, [locality.degraded for locality in level_localities]),
        )
    ]
    return tuple(
        LocalityLoad(healthy_percent=healthy_load, degraded_percent=degraded_load)
        for healthy_load, degraded_load in zip(*splits, strict=True)
    )


def _split_by_weight(
    level_localities: Sequence[LocalityHosts],
    load_percent: int,
    available_hosts: Sequence[int],
    overprovisioning_percent: int,
) -> list[float]:
    """Split a level's load by effective weight, or by available hosts if all weights are zero."""
    weights = [
        effective_weight(locality.weight, hosts, locality.hosts - locality.excluded, overprovisioning_percent)
        for locality, hosts in zip(level_localities, available_hosts, strict=True)
    ]
    return _split(load_percent, weights if any(weights) else available_hosts)


def _split(load_percent: int, weights: Sequence[float]) -> list[float]:
    total = sum(weights)
    return [load_percent * weight / total if total else 0.0 for weight in weights]


def _split_by_host_count(levels: Sequence[PriorityLevel]) -> tuple[int, ...]:
    total = sum(level.hosts for level in levels)
    if total == 0:
        return (100, *(0 for _ in levels[1:]))
    loads = [100 * level.hosts // total for level in levels]
    first = next(index for index, level in enumerate(levels) if level.hosts > 0)
    loads[first] += 100 - sum(loads)
    return tuple(loads)
