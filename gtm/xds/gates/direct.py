# SPDX-License-Identifier: Apache-2.0
"""Builds the direct hop, which does the work of the demotion hop, the local gate and the exit in one.

    service's cluster -> direct listener -> direct cluster -> local endpoint

Its role check fails when the endpoint is demoted or the cluster closes. That cuts the endpoint's sessions and
rejects new ones. The check ignores the permission to open, so use the hop only while the gate has it.
"""

from collections.abc import Iterable, Iterator

from envoy.config.cluster.v3.cluster_pb2 import Cluster

from gtm.model.ids import ServiceKey
from gtm.xds.gates.demotion import hop_cluster, hop_endpoints
from gtm.xds.gates.gate import CHECK_INTERVAL_S, Gate, tcp_listener
from gtm.xds.leader.orders import CheckedEndpoint
from gtm.xds.resource import CLUSTER, ENDPOINT, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.clusters import CONNECT_TIMEOUT_S, set_default_keepalive
from gtm.xds.resources.cluster.endpoints import empty_assignment
from gtm.xds.resources.listener.internal import address_of
from gtm.xds.resources.proto import proto_duration


def direct_hop(service: ServiceKey) -> str:
    """The name begins like the local gate's, so agents of every release count the hop's connections."""
    return f"{Gate(service, names.LOCAL_ZONE).name}direct"


def fits_direct_hop(cluster: Cluster) -> bool:
    """The hop's cluster never changes, so it cannot apply a DestinationRule's socket settings."""
    direct = _direct_cluster("")
    fields = ("connect_timeout", "upstream_connection_options", "upstream_bind_config")
    return all(getattr(cluster, field) == getattr(direct, field) for field in fields)


def direct_resources(
    service: ServiceKey, endpoints: Iterable[CheckedEndpoint], socket: str
) -> Iterator[Resource]:
    """Yield the hop's listener, cluster and endpoints. Keep the first two the same across releases."""
    name = direct_hop(service)
    yield tcp_listener(name)
    yield make_resource(CLUSTER, name, _direct_cluster(name))
    assignment = empty_assignment(name)
    group = assignment.endpoints.add()
    for endpoint in hop_endpoints(service, endpoints, socket):
        endpoint.metadata.filter_metadata["envoy.lb"]["hash_key"] = address_of(endpoint)
        group.lb_endpoints.append(endpoint)
    yield make_resource(ENDPOINT, name, assignment)


def _direct_cluster(name: str) -> Cluster:
    cluster = hop_cluster(name)
    # Envoy cuts sessions only when a host becomes unhealthy, so panic mode would admit some for ever.
    cluster.common_lb_config.healthy_panic_threshold.SetInParent()
    cluster.connect_timeout.CopyFrom(proto_duration(CONNECT_TIMEOUT_S))
    set_default_keepalive(cluster)
    # A host that may have sessions closes as fast as a gate.
    check = cluster.health_checks[0]
    check.unhealthy_interval.CopyFrom(check.interval)
    check.interval.CopyFrom(proto_duration(CHECK_INTERVAL_S))
    return cluster
