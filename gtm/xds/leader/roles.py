# SPDX-License-Identifier: Apache-2.0
"""Builds the listener that says whether an endpoint, or the whole cluster, has a service's leader.

Envoy cannot cut the sessions of an earlier version of a cluster. The clusters that carry sessions therefore
have a constant health check, which asks this listener. Other clusters' gateways ask it through the ingress.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from http import HTTPStatus

from envoy.config.accesslog.v3.accesslog_pb2 import ComparisonFilter
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.health_check_pb2 import HealthCheck
from envoy.config.endpoint.v3.endpoint_components_pb2 import LbEndpoint
from envoy.config.listener.v3.listener_pb2 import Listener
from envoy.config.route.v3.route_components_pb2 import RouteAction, VirtualHost
from envoy.config.route.v3.route_pb2 import RouteConfiguration
from envoy.extensions.clusters.aggregate.v3.cluster_pb2 import ClusterConfig
from envoy.extensions.filters.http.router.v3.router_pb2 import Router
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.ids import ServiceKey
from gtm.xds.leader._sidecars import mutual_tls_ports
from gtm.xds.leader.checks import check_cluster, socket_cluster, timed_check
from gtm.xds.leader.orders import CheckedEndpoint, LeaderChecks, service_host
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, Resource, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.cluster.circuit_breakers import default_circuit_breakers
from gtm.xds.resources.cluster.endpoints import socket_address
from gtm.xds.resources.listener.http_limits import no_internal_addresses
from gtm.xds.resources.proto import ads_config_source, pack, proto_duration
from gtm.xds.resources.route.route_actions import header_value_option

ROLES_SNI = names.tcp_host(ServiceKey("gtm", "roles"), 0)
_NAME = "gtm-roles"
_PASSING_HOST = "passing"
ROLE_INTERVAL_S = 0.5
_STATUS_BY_RESULT = {True: HTTPStatus.OK, False: HTTPStatus.GONE, None: HTTPStatus.CONFLICT}


def endpoint_role_check() -> HealthCheck:
    """Build the check that asks for an endpoint's role. Only 410 fails it, so a busy Envoy cuts nothing."""
    check = timed_check(interval_s=ROLE_INTERVAL_S, timeout_s=1, rise=1, fall=2**32 - 1)
    check.http_health_check.path = "/"
    check.http_health_check.retriable_statuses.add(start=100, end=HTTPStatus.GONE)
    check.http_health_check.retriable_statuses.add(start=HTTPStatus.GONE + 1, end=600)
    return check


def peer_role_check(service: ServiceKey) -> HealthCheck:
    """Build the check that asks a peer for the leader. It fails only if the peer does not respond.

    A peer without the leader is degraded. That cuts nothing, because its gateway replicas may disagree.
    """
    check = timed_check(interval_s=ROLE_INTERVAL_S, timeout_s=2, rise=1, fall=3)
    check.http_health_check.host, check.http_health_check.path = service_host(service), "/"
    check.http_health_check.expected_statuses.add(start=200, end=600)
    return check


def role_endpoint(service: ServiceKey, checked: CheckedEndpoint, port: int, socket: str) -> LbEndpoint:
    """Build an endpoint for a cluster with `endpoint_role_check`."""
    result = LbEndpoint()
    result.endpoint.address.CopyFrom(socket_address(checked.endpoint.address, port))
    result.endpoint.health_check_config.address.pipe.path = socket
    # Another name would end the host's sessions, so the name must not depend on the other ports.
    result.endpoint.health_check_config.hostname = checked.host(service, port)
    return result


def aggregate_cluster(name: str, members: Sequence[str]) -> Resource:
    """Build a cluster that uses its first healthy member. Changing it does not affect open sessions."""
    cluster = Cluster(
        name=name, lb_policy=Cluster.CLUSTER_PROVIDED, circuit_breakers=default_circuit_breakers()
    )
    cluster.common_lb_config.healthy_panic_threshold.SetInParent()
    cluster.cluster_type.name = "envoy.clusters.aggregate"
    # Envoy requires a member, but skips one that does not exist.
    cluster.cluster_type.typed_config.CopyFrom(pack(ClusterConfig(clusters=members or ["-"])))
    return make_resource(CLUSTER, name, cluster)


def service_roles(
    service: ServiceKey, checks: LeaderChecks, socket: str, service_clusters: Sequence[Resource] = ()
) -> tuple[list[VirtualHost], list[Resource]]:
    """Build the virtual hosts of a service whose local sessions may continue, and their clusters."""
    own_host = service_host(service)
    if checks.endpoints is None:
        return [_fixed_host(f"*.{own_host}", HTTPStatus.CONFLICT)], []
    hosts, clusters = [], []
    for checked in checks.endpoints:
        host, endpoint = checked.host(service), checked.endpoint
        if checked.check is None:
            hosts.append(_fixed_host(host, _STATUS_BY_RESULT[checked.passes]))
            continue
        name, port = _check_name(host), checked.check.port or endpoint.port
        through_sidecar = port in mutual_tls_ports(endpoint, service_clusters)
        clusters.append(
            check_cluster(
                name, checked.check, endpoint.address, port, socket, through_sidecar=through_sidecar
            )
        )
        hosts.append(_checked_host(host))
    _add_other_ports(service, checks.endpoints, hosts)
    if any(checked.passes for checked in checks.endpoints):
        hosts.append(_fixed_host(own_host, HTTPStatus.OK))
    elif clusters:
        clusters.append(aggregate_cluster(_check_name(own_host), [cluster.name for cluster in clusters]))
        hosts.append(_checked_host(own_host))
    return hosts, clusters


def role_routes(hosts: Iterable[VirtualHost]) -> Resource:
    """An endpoint without a virtual host was removed or its cluster is closed, so its sessions end."""
    shared = [_fixed_host(_PASSING_HOST, HTTPStatus.OK), _fixed_host("*", HTTPStatus.GONE)]
    return make_resource(ROUTE, _NAME, RouteConfiguration(name=_NAME, virtual_hosts=[*shared, *hosts]))


@lru_cache(maxsize=1 << 8)
def role_resources(socket: str) -> tuple[Resource, Resource]:
    """Build the listener, and the cluster through which the ingress listener reaches it."""
    manager = hcm_pb2.HttpConnectionManager(
        stat_prefix=_NAME,
        rds=hcm_pb2.Rds(route_config_name=_NAME, config_source=ads_config_source()),
        internal_address_config=no_internal_addresses(),
    )
    manager.generate_request_id.value = False
    router = Router(suppress_envoy_headers=True)
    router.dynamic_stats.value = False
    manager.http_filters.add(name="envoy.filters.http.router", typed_config=pack(router))
    degraded = [header_value_option("x-envoy-degraded", "true")]
    failed_check = manager.local_reply_config.mappers.add(headers_to_add=degraded)
    failed_check.filter.response_flag_filter.flags.append("UH")
    failed_check.status_code.value = HTTPStatus.GONE
    other = manager.local_reply_config.mappers.add(
        headers_to_add=degraded
    ).filter.status_code_filter.comparison
    other.op = ComparisonFilter.GE
    other.value.default_value, other.value.runtime_key = HTTPStatus.BAD_REQUEST, "gtm.roles.degraded_status"
    listener = Listener(
        name=_NAME,
        stat_prefix=_NAME,
        bypass_overload_manager=True,
        ignore_global_conn_limit=True,
        drain_type=Listener.MODIFY_ONLY,
    )
    listener.address.pipe.path = socket
    listener.filter_chains.add().filters.add(
        name="envoy.filters.network.http_connection_manager", typed_config=pack(manager)
    )
    cluster = socket_cluster(names.local_tcp_name(ROLES_SNI), socket)
    cluster.alt_stat_name = _NAME
    return make_resource(LISTENER, _NAME, listener), make_resource(CLUSTER, cluster.name, cluster)


def _add_other_ports(
    service: ServiceKey, endpoints: Sequence[CheckedEndpoint], hosts: Sequence[VirtualHost]
) -> None:
    """Envoy rejects a duplicate domain, so a port that two endpoints share follows only one of them."""
    taken = {host.name for host in hosts}
    for checked, host in zip(endpoints, hosts, strict=True):
        domains = {checked.host(service, port) for port in checked.ports} - taken
        host.domains.extend(sorted(domains))
        taken |= domains


def _check_name(host: str) -> str:
    return f"gtm-check|{host.replace('.', '|')}"


def _fixed_host(domain: str, status: HTTPStatus) -> VirtualHost:
    host = VirtualHost(name=domain, domains=[domain])
    route = host.routes.add()
    route.match.path, route.direct_response.status = "/", status
    return host


def _checked_host(domain: str) -> VirtualHost:
    """The request returns to this listener if the check's cluster is healthy."""
    host = VirtualHost(name=domain, domains=[domain])
    action = RouteAction(
        cluster=_check_name(domain), host_rewrite_literal=_PASSING_HOST, timeout=proto_duration(1)
    )
    host.routes.add(route=action).match.path = "/"
    return host
