# SPDX-License-Identifier: Apache-2.0
"""Finds the ports of an endpoint at which its sidecar expects mutual TLS from the gateways. Pure."""

from collections.abc import Iterable

from gtm.model.interception import is_port_intercepted
from gtm.xds.gateway.localize import LocalEndpoint, select_endpoint
from gtm.xds.resource import Resource
from gtm.xds.resources.cluster.clusters import endpoint_selector_of
from gtm.xds.resources.names import WORKLOAD_TRUST


def mutual_tls_ports(endpoint: LocalEndpoint, service_clusters: Iterable[Resource]) -> set[int]:
    return {
        selected.port
        for cluster in service_clusters
        if WORKLOAD_TRUST.encode() in cluster.body
        and (selected := select_endpoint(endpoint, endpoint_selector_of(cluster.body)))
        and is_port_intercepted(endpoint.labels, selected.port)
    }
