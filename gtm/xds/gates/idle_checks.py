# SPDX-License-Identifier: Apache-2.0
"""Slows the position checks of an Envoy with many gates, while none of them has to move.

A gate's cluster must never change, so the interval comes from a runtime key. That key applies to all health
checks of the Envoy, and therefore never exceeds the interval of a role check or a leader check.
"""

from collections.abc import Iterable
from dataclasses import replace

from envoy.service.runtime.v3.rtds_pb2 import Runtime

from gtm.xds.gates.gate import CHECK_INTERVAL_S
from gtm.xds.gateway.drill_faults import FAULTS
from gtm.xds.leader.orders import LeaderChecks
from gtm.xds.leader.roles import ROLE_INTERVAL_S
from gtm.xds.resource import RUNTIME, XdsSnapshot, make_resource

_CHECKS_PER_SECOND = 400


def idle_interval_s(gate_count: int, leader_checks: Iterable[LeaderChecks]) -> float:
    """Return the interval for idle gates, or 0 if they keep their own."""
    endpoints = (endpoint for checks in leader_checks for endpoint in checks.endpoints or ())
    limits_s = (endpoint.check.interval for endpoint in endpoints if endpoint.check)
    interval_s = min(gate_count / _CHECKS_PER_SECOND, ROLE_INTERVAL_S, *limits_s)
    return interval_s if interval_s > CHECK_INTERVAL_S else 0.0


def with_min_check_interval(snapshot: XdsSnapshot, interval_s: float) -> XdsSnapshot:
    """Add the key to the snapshot's fault layer, which is the only layer that bootstraps subscribe to."""
    if not interval_s:
        return snapshot
    original = snapshot.of(RUNTIME)[FAULTS]
    message = Runtime.FromString(original.body)
    message.layer["health_check.min_interval"] = int(1000 * interval_s)
    layer = make_resource(RUNTIME, FAULTS, message)
    layer = layer.with_ttl(original.ttl_s) if original.ttl_s else layer
    return replace(snapshot, resources={**snapshot.resources, RUNTIME: {FAULTS: layer}})
