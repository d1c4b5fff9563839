# SPDX-License-Identifier: Apache-2.0
"""The input of a service's gray failure decisions."""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

from gtm.health.gray_failure import GrayFailureDetector
from gtm.model.document import RampPart
from gtm.model.impairment import Impairment
from gtm.model.signals import Signal


@dataclass(frozen=True, kw_only=True)
class ShiftContext:
    """What the state machine knows about one service. Only clusters in rotation count."""

    now: float
    detector: GrayFailureDetector
    ramp_settings: RampPart
    clusters_in_rotation: Collection[str]
    signal_by_cluster: Mapping[str, Signal]
    forced_up_clusters: Collection[str]
    is_idle_by_plan: Callable[[str], bool]
    """Whether a cluster lacks a signal only because the plan sends it no requests."""
    receivers_of: Callable[[str], Collection[str]]
    """The clusters that take the traffic that a cluster loses, or would take it."""
    receiver_utilisation_without: Callable[[str, Collection[str]], float]
    """How full a cluster's alternatives would be with its traffic, not counting the given clusters."""
    may_fail_back: Callable[[Impairment], bool]
    """Whether flap damping and the failback policy let a recovered cluster ramp up."""
    min_percent_for_share: Callable[[str, float], int] = lambda _name, share: math.ceil(100 * share)
    """The lowest percentage that leaves a cluster with this fraction of its requests."""
    planned_rps_of: Callable[[str], float] = lambda _name: math.inf
    """The requests/s that the current routes send to a cluster's backends. Infinite if demand is unknown."""
    moved_rps_by_receiver: Callable[[str, int], Mapping[str, float]] = lambda _name, _percent: {}
    """The requests/s that each cluster gains if a cluster keeps only this percentage. Empty if unknown."""
    all_clusters: Collection[str] = ()
    """The service's clusters, in rotation or not."""

    @cached_property
    def outliers(self) -> list[str]:
        """The clusters that may be impaired."""
        return self.detector.outliers(self.signal_by_cluster)

    @cached_property
    def busiest(self) -> str | None:
        """The cluster with the most requests."""
        return max(
            self.signal_by_cluster,
            key=lambda name: self.signal_by_cluster[name].requests_per_second,
            default=None,
        )
