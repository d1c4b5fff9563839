# SPDX-License-Identifier: Apache-2.0
"""Converts a service's observed endpoints to the endpoints of the local gateways."""

from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint
from gtm_agent.health.observer import ObservedService
from gtm_agent.health.summary import endpoint_locality, labels_of


def local_endpoints(observed: ObservedService, region: str, cluster: str) -> tuple[LocalEndpoint, ...]:
    return tuple(
        LocalEndpoint(
            address=evaluated.endpoint.address,
            port=evaluated.endpoint.port,
            target_ports=observed.service.target_ports(evaluated.endpoint),
            locality=endpoint_locality(evaluated.endpoint, region),
            health=EndpointHealth(evaluated.condition.value),
            labels=labels_of(evaluated.endpoint, region, cluster),
        )
        for evaluated in observed.evaluated_endpoints
        if not evaluated.endpoint.backing_service
    )
