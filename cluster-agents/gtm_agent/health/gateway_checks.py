# SPDX-License-Identifier: Apache-2.0
"""Describes a single-active service's endpoints and their leader check for the gateways (ADR 0048)."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from msgspec import UNSET

from gtm.model.check_failure import FailureKind
from gtm.model.document.health_check import HealthCheck
from gtm.model.document.single_active_rules import unsupported_by_gateways
from gtm.model.ids import ServiceKey
from gtm.model.single_active import NO_CHECK
from gtm.monitor.checks.allow_list import why_outside_allow_list
from gtm.xds.gateway.localize import LocalEndpoint
from gtm.xds.leader.orders import CheckedEndpoint
from gtm.xds.resources.cluster.endpoints import is_valid_endpoint
from gtm.xds.resources.single_active import ActiveDecision
from gtm_agent.health._leader_check import can_identify_leader
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import EndpointHealthState, EvaluatedEndpoint, labels_of
from gtm_agent.probes.scheduler import can_probe, check_target
from gtm_agent.services import DiscoveredEndpoint, DiscoveredService, ProbeKind, ServiceEndpointKey
from gtm_agent.settings import AgentSettings


class GatewayChecks:
    """Caches each service's description. `services` is the observer's live mapping."""

    def __init__(
        self,
        settings: AgentSettings,
        services: Mapping[ServiceKey, ObservedService],
        get_region: Callable[[], str],
    ) -> None:
        self._settings = settings
        self._services = services
        self._get_region = get_region
        self._cache: dict[ServiceKey, tuple[object, tuple[CheckedEndpoint, ...] | None]] = {}

    def endpoints(self, key: ServiceKey, decision: ActiveDecision) -> tuple[CheckedEndpoint, ...] | None:
        """Return None if the service is unknown or has no leader check."""
        observed = self._services.get(key)
        if observed is None:
            return None
        inputs = (observed, decision, self._get_region())
        if key not in self._cache or self._cache[key][0] != inputs:
            self._cache = {name: entry for name, entry in self._cache.items() if name in self._services}
            self._cache[key] = inputs, self._endpoints(observed, decision)
        return self._cache[key][1]

    def round_s(self, key: ServiceKey) -> float:
        """Return the longest time between two results of the service's check."""
        probe = self._services[key].service.probe if key in self._services else None
        return probe.interval_s + probe.timeout_s if probe else 0.0

    def _endpoints(
        self, observed: ObservedService, decision: ActiveDecision
    ) -> tuple[CheckedEndpoint, ...] | None:
        service, region, cluster = observed.service, self._get_region(), self._settings.cluster
        if decision.active.candidates is UNSET:
            is_checked = can_identify_leader(service) or (decision.follows_health_check and service.probe)
            return checked_endpoints(observed, region, cluster) if is_checked else None
        if service.probe is None and not decision.is_local:
            return ()  # Without a check, every replica would claim to lead.
        return checked_endpoints(
            observed, region, cluster, gateway_networks=self._settings.checks.allowed_networks
        )


def unsupported_check(service: DiscoveredService) -> str:
    """Name what keeps gateways from running the service's check, or return ''."""
    probe = service.probe
    if probe is None:
        return NO_CHECK
    if probe.kind is ProbeKind.PROMETHEUS:
        return "a Prometheus probe"
    if not (probe.reads_response or all(can_probe(probe, endpoint) for endpoint in service.endpoints)):
        return "a check that only connects to a sidecar"
    return unsupported_by_gateways(check_target(probe, ServiceEndpointKey(service.key, "", 0)).check)


def checked_endpoints(
    observed: ObservedService, region: str, cluster: str, *, gateway_networks: Iterable[str] = ()
) -> tuple[CheckedEndpoint, ...]:
    """Return all endpoints. Gateways check those in `gateway_networks`, and the agent checks the rest."""
    service, by_host = observed.service, {}
    results = {
        (result.endpoint.address, result.endpoint.port): result for result in observed.evaluated_endpoints
    }
    networks = () if unsupported_check(service) else tuple(gateway_networks)
    for endpoint in service.endpoints:
        if endpoint.backing_service or not is_valid_endpoint(endpoint.address, endpoint.port):
            continue
        checked = CheckedEndpoint(
            endpoint=LocalEndpoint(
                address=endpoint.address,
                port=endpoint.port,
                target_by_service_port=service.target_ports(endpoint),
                labels=labels_of(endpoint, region, cluster),
            )
        )
        if why_outside_allow_list(endpoint.address, networks):
            checked = replace(checked, passes=_passes(results.get((endpoint.address, endpoint.port))))
        else:
            checked = replace(checked, check=_check(service, endpoint))
        by_host[checked.host(service.key)] = checked
    return tuple(by_host[host] for host in sorted(by_host))


def _passes(result: EvaluatedEndpoint | None) -> bool | None:
    if result is None or result.failure_kind is FailureKind.NOT_CHECKED:
        return None
    return result.condition is not EndpointHealthState.UNHEALTHY


def _check(service: DiscoveredService, endpoint: DiscoveredEndpoint) -> HealthCheck:
    assert service.probe is not None
    target = check_target(service.probe, ServiceEndpointKey(service.key, endpoint.address, endpoint.port))
    name = endpoint.dns_name.rstrip(".")
    host = target.check.host or (f"{name}:{target.port}" if name else target.default_host_header)
    return target.check.model_copy(update={"port": target.port, "host": host})
