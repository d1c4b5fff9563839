# SPDX-License-Identifier: Apache-2.0
"""Builds the Envoy runtime layer that injects delays, errors and partitions during a drill. Pure.

The keys are those in the Runtime section of Envoy's "Fault Injection" documentation. The fault filters read
them on a gateway with `LocalGateway.allows_drill_faults`. The caller handles authorisation.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from envoy.service.runtime.v3 import rtds_pb2

from gtm.xds.resource import RUNTIME, XdsSnapshot, make_resource

FAULTS = "faults"
FAULT_LAYER_TTL_S = 30.0
"""The layer's TTL. A gateway that loses its agent for this long stops injecting faults."""
FaultRuntimeValues = Mapping[str, float]


def delay_settings(latency_s: float, request_fraction: float) -> FaultRuntimeValues:
    """Return settings that delay a fraction (0..1) of all requests."""
    return {
        "delay.fixed_delay_percent": _fault_percent(request_fraction),
        "delay.fixed_duration_ms": round(1000 * latency_s),
    }


def abort_settings(http_status: int, request_fraction: float) -> FaultRuntimeValues:
    """Return settings that abort a fraction (0..1) of all requests with an HTTP status."""
    return {"abort.abort_percent": _fault_percent(request_fraction), "abort.http_status": http_status}


def partition_settings(blocked_spiffe_ids: Iterable[str]) -> FaultRuntimeValues:
    """Return settings that abort all ingress requests from these SPIFFE IDs, including readiness checks."""
    return {f"{caller}.abort.abort_percent": 100 for caller in blocked_spiffe_ids}


def with_faults(snapshot: XdsSnapshot, settings: FaultRuntimeValues) -> XdsSnapshot:
    """Return the snapshot with the fault layer added. The layer is empty if there are no faults."""
    message = rtds_pb2.Runtime(name=FAULTS)
    message.layer.update({f"fault.http.{name}": value for name, value in settings.items()})
    layer = make_resource(RUNTIME, FAULTS, message)
    layer = layer.with_ttl(FAULT_LAYER_TTL_S) if settings else layer
    return replace(snapshot, resources={**snapshot.resources, RUNTIME: {FAULTS: layer}})


def _fault_percent(fraction: float) -> int:
    return max(1, round(100 * fraction))
