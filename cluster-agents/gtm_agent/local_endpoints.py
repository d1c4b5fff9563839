# SPDX-License-Identifier: Apache-2.0
"""Converts a service's observed endpoints to the endpoints of the local gateways."""

from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import endpoint_locality, labels_of


def local_endpoints(
    observed_service: ObservedService, default_region: str, cluster: str
) -> tuple[LocalEndpoint, ...]:
    return tuple(
        LocalEndpoint(
            address=evaluated.endpoint.address,
            port=evaluated.endpoint.port,
            target_by_service_port=observed_service.service.target_ports(evaluated.endpoint),
            locality=endpoint_locality(evaluated.endpoint, default_region),
            health=EndpointHealth(evaluated.condition.value),
            labels=labels_of(evaluated.endpoint, default_region, cluster),
        )
        for evaluated in observed_service.evaluated_endpoints
        if evaluated.is_counted and not evaluated.endpoint.backing_service
    )
