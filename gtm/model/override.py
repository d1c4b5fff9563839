# SPDX-License-Identifier: Apache-2.0
"""The override record: an operator's instruction that is applied on top of observed health."""

from enum import StrEnum

import msgspec

from gtm.model.ids import FractionOfOne, PlanTime, ServiceName, Side

TAKEOVER_PREFIX = "takeover-"
"""Starts the ID of each force-down that a takeover sets."""
DRILL_PREFIX = "drill-"
"""Prefix of drill IDs and of the overrides that drills set."""


class Action(StrEnum):
    """What an override does: drain a cluster, force it in or out of rotation, or replace its weight."""

    # gtm/health/rotation_status.py defines the exact effects.
    DRAIN = "drain"
    FORCE_UP = "force-up"
    FORCE_DOWN = "force-down"
    WEIGHT = "weight"


class Override(msgspec.Struct, frozen=True, kw_only=True):
    """`overrides/<id>`. Times are plan time in seconds."""

    cluster: str
    """The cluster that the override applies to. A drain may name a target's address or host name instead."""
    action: Action
    owner: str
    """Who set it."""
    reason: str
    """Why it was set."""
    created_at: PlanTime
    """When it was set."""
    expires_at: PlanTime | None = None
    """When it expires. None means that it lasts until it is removed."""
    service: ServiceName = ""
    """The service (`namespace/name`) that it applies to. Empty means all services of the cluster."""
    weight: int | None = None
    """With action `weight` only."""
    step: FractionOfOne = 0.1
    """Fraction of its share that a drained cluster loses per step, from 0 to 1. 1 drains it at once."""
    every_s: float = 5.0
    """Seconds between two steps."""
    side: Side | msgspec.UnsetType = msgspec.UNSET
    """Limits a force-down to one listener. By default it applies to both, and to the cluster's own callers.
    """


def is_address_or_host_name(cluster_or_address: str) -> bool:
    """Return whether an override's `cluster` is an address or a host name. No cluster has a dot or colon."""
    return "." in cluster_or_address or ":" in cluster_or_address


def scope_flag(service: ServiceName) -> str:
    """Return the option that limits `gtm undrain` and `gtm override clear` to an override's scope."""
    return f"--service {service}" if service else "--cluster-wide"


class ClearedOverrides(msgspec.Struct, frozen=True, kw_only=True):
    """`cleared/<cluster>`: the plan time at which the cluster's last override was removed or expired.

    `at` is keyed by service (`namespace/name`), or by '' for all services. Drill overrides are not recorded.
    """

    at: dict[ServiceName, PlanTime] = {}
