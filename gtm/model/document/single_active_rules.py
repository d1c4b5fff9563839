# SPDX-License-Identifier: Apache-2.0
"""Finds the settings of a GlobalService that contradict `routing.singleActive`."""

from collections.abc import Iterator

from gtm.model.document.health_check import HealthCheck
from gtm.model.document.service_fields import ServiceFields

_MAX_TIMEOUT_S = 10
"""A gateway starts, and takes further Envoy clusters, only after the first result of each check."""


def unsupported_by_gateways(check: HealthCheck) -> str:
    """Name the part of a check that Envoy cannot run, or return ''."""
    features = {
        "an ICMP check": check.protocol == "ICMP",
        "a check with valueFile": any(header.value_file for header in check.headers),
        "a check with tls.caFile": check.tls and check.tls.ca_file,
        "a check with tls.certFile": check.tls and check.tls.cert_file,
        "a check with tls.minValidity": check.tls and check.tls.min_validity,
        "a check that asks for a compressed body": check.expect.body
        and any(h.name.lower() == "accept-encoding" and h.value != "identity" for h in check.headers),
        f"a check with a timeout above {_MAX_TIMEOUT_S} s": check.timeout > _MAX_TIMEOUT_S,
    }
    return next((name for name, is_used in features.items() if is_used), "")


def single_active_errors(spec: ServiceFields) -> Iterator[str]:
    routing = spec.routing
    if routing.single_active is None:
        return
    if routing.single_active == "leader":
        yield from _leader_errors(spec)
    follows_checks = routing.single_active == "healthCheck"
    limits = spec.capacity.limits if spec.capacity else {}
    conflicts_by_effect: dict[str, dict[str, object]] = {
        "splits traffic between clusters": {
            "routing.strategy": routing.strategy not in ("nearest", "failover"),
            "routing.weights": routing.weights,
            "routing.minimumClusters": routing.minimum_clusters,
            "routing.policy.residency": routing.policy and routing.policy.residency,
            "dns.affinity": spec.dns.affinity,
            "capacity.limits": limits,
        },
        "moves traffic in steps": {
            "routing.ramp": routing.ramp != type(routing.ramp)() and routing.ramp.step < 1,
            "routing.changeBudget": routing.change_budget,
        },
        "sends traffic elsewhere when the active cluster is unhealthy": {
            "routing.maxFallbacks": routing.max_fallbacks,
            "routing.healthyThreshold": routing.healthy_threshold,
            "routing.allDown": not isinstance(routing.all_down, str),
            "routing.grayFailure.action": routing.gray_failure and routing.gray_failure.action == "shift",
        },
        "decides when traffic returns to a cluster": {
            "routing.failback": routing.failback not in ("auto", routing.single_active),
            "routing.dwell": routing.dwell,
        },
    }
    for effect, conflicts in conflicts_by_effect.items():
        for path, is_set in conflicts.items():
            if is_set:
                yield f"{path}: {effect}, which contradicts singleActive: {routing.single_active}; remove it"
    if spec.stream_window_mib is not None:
        yield "streamWindowMib: is not supported with singleActive; remove it"
    if follows_checks and spec.targets and not spec.has_checks:
        yield "healthCheck: is missing; singleActive: healthCheck needs a check that only the leader passes"
    if follows_checks and spec.tolerated_check_failures > 0:
        yield "minimumChecks: would let a replica pass although it fails the leader's check; remove it"
    for index, target in enumerate(spec.targets or ()):
        if follows_checks and not target.check:
            yield f"targets[{index}].check: singleActive: healthCheck must check every target"


def _leader_errors(spec: ServiceFields) -> Iterator[str]:
    unsupported = {
        "group": spec.group and "a group, whose services could follow different leaders",
        "targets": spec.targets and "targets, which clients reach without a gateway",
        "headless": spec.headless and "a headless service, which clients reach without a gateway",
        "healthCheck": spec.health_check and unsupported_by_gateways(spec.health_check),
        "healthChecks": spec.health_checks and "several checks",
    }
    for index, port in enumerate(spec.ports):
        unsupported[f"ports[{index}].protocol"] = port.protocol != "TCP" and f"{port.protocol}, only TCP"
    for path, feature in unsupported.items():
        if feature:
            yield f"{path}: singleActive: leader does not support {feature}; use singleActive: healthCheck"
