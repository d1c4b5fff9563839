# SPDX-License-Identifier: Apache-2.0
"""The verdict on a forecast. gtm.routing.simulation.verdict decides it, and every client only shows it."""

from enum import StrEnum

import msgspec

from gtm.model.ids import ClusterName, Sentence


class ForecastResult(StrEnum):
    """`ok`: all traffic is served within the limits. `capacity-unknown`: every service stays available, but
    its capacity or demand is unknown. `caveat`: a cluster is nearly full, a recovery plan must be run, a
    bound service does not move, etcd loses its quorum, or a peer misses the change. `failing`: traffic is not
    served, a limit is exceeded, or no site has a manager, DNS node or current etcd member left. `rejected`: a
    safety check rejects the change. `unknown`: the state is out of date, or a target has no check result."""

    OK = "ok"
    CAPACITY_UNKNOWN = "capacity-unknown"
    CAVEAT = "caveat"
    FAILING = "failing"
    REJECTED = "rejected"
    UNKNOWN = "unknown"


class ForecastVerdict(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the fleet can take a loss or a change."""

    result: ForecastResult
    summary: Sentence
    """The result and its main cause, in a few words."""
    rejections: tuple[Sentence, ...] = ()
    """The failed safety checks. The forecast's figures then show the effect of forcing the change."""
    over_limit: tuple[ClusterName, ...] = ()
    """The clusters that would exceed a service's limit or a shared limit, even if they already do."""
    nearly_full: tuple[ClusterName, ...] = ()
    """The other clusters whose load would exceed 90 % of the sum of their services' limits."""
