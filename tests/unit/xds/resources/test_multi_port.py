# SPDX-License-Identifier: Apache-2.0
"""Routing for services with several ports. A single-port service is unaffected."""

from dataclasses import replace

import pytest
from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.http.rbac.v3 import rbac_pb2

from gtm.model.ids import ServiceKey
from gtm.model.report import LocalityHealth, ServicePort, ServiceReport
from gtm.xds.gateway.localize import LocalEndpoint, add_local_endpoints, read_subsets
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, XdsSnapshot
from gtm.xds.resources.http_filters.jwt_authn_rbac import ACCESS_FILTER
from gtm.xds.resources.multi_port import port_header_matcher, prepend_port_routes
from gtm.xds.resources.proto import pack
from gtm.xds.snapshot import assemble_assignment, build_snapshot, check_snapshot, prepare_translation
from tests.support.gateway_world import Fleet, policy_document, service_document
from tests.unit.xds.patched import built, envoy_filter, patch, told

KEY, WEB = ServiceKey("shop", "web"), "shop/web"
RPC = {"name": "rpc", "port": 9090, "protocol": "GRPC"}
SQL = {"name": "sql", "port": 5432, "protocol": "TCP"}
TLS = {"name": "tls", "port": 443, "protocol": "TLS"}
HTTP = {"name": "http", "port": 80}


def with_ports(fleet: Fleet, *ports: object, hosts: tuple[str, ...] = ("web.example.com",)) -> Fleet:
    web = service_document(WEB, hosts, spec={"ports": list(ports)})
    return replace(fleet, services=(web, *fleet.services[1:]))


def report(*ports: int) -> ServiceReport:
    """One healthy endpoint that serves these."""
    served = tuple(ServicePort(name=f"p{port}", port=port) for port in ports)
    return ServiceReport(localities=(LocalityHealth(total=1, healthy=1),), ports=served)


def snapshot(fleet: Fleet, cluster: str = "eu") -> XdsSnapshot:
    found = build_snapshot(fleet.world(), fleet.plan(), cluster)
    assert check_snapshot(found) == []
    return found


def addresses(found: XdsSnapshot, name: str) -> set[tuple[str, int]]:
    message = endpoint_pb2.ClusterLoadAssignment.FromString(found.of(ENDPOINT)[name].body)
    sockets = [
        each.endpoint.address.socket_address for group in message.endpoints for each in group.lb_endpoints
    ]
    return {(each.address, each.port_value) for each in sockets}


def test_ports_have_the_shares_of_their_service(fleet: Fleet) -> None:
    found = snapshot(with_ports(fleet, HTTP, RPC, SQL))
    whole = endpoint_pb2.ClusterLoadAssignment.FromString(found.of(ENDPOINT)[f"{WEB}|egress"].body)
    for port in (9090, 5432):
        own = endpoint_pb2.ClusterLoadAssignment.FromString(found.of(ENDPOINT)[f"{WEB}@{port}|egress"].body)
        own.cluster_name = whole.cluster_name
        assert own == whole
    assert "port:5432" in found.of(LISTENER)


def test_a_cluster_whose_endpoints_lack_a_port_gets_none_of_its_callers(fleet: Fleet) -> None:
    several = with_ports(fleet, HTTP, RPC)
    reports = {(WEB, "us"): report(80), (WEB, "ap"): report(80, 9090)}
    found = snapshot(replace(several, reports=reports))
    assert {address for address, _ in addresses(found, f"{WEB}@9090|egress")} == {"10.0.3.1"}
    assert {address for address, _ in addresses(found, f"{WEB}|egress")} == {
        "10.0.2.1",
        "10.0.2.2",
        "10.0.3.1",
    }


def test_a_port_that_no_cluster_has_is_told_until_one_has_it(fleet: Fleet) -> None:
    several = with_ports(fleet, HTTP, RPC)
    lacking = replace(several, reports={(WEB, name): report(80) for name in fleet.domains})
    edition = prepare_translation(lacking.world(), lacking.plan())
    told = "shop/web: no cluster's endpoints have port 9090"
    before = assemble_assignment(edition, "eu")
    assert told in before.problem_messages
    having = replace(several, reports={**lacking.reports, (WEB, "us"): report(80, 9090)})
    # Documents are the same objects: only the reports differ.
    world = replace(lacking.world(), services=having.world().services)
    after = assemble_assignment(prepare_translation(world, having.plan(), edition), "eu", before)
    assert told not in after.problem_messages
    assert {address for address, _ in addresses(after.snapshot, f"{WEB}@9090|egress")} == {
        "10.0.2.1",
        "10.0.2.2",
    }


def test_each_port_gets_the_endpoints_ports_for_it(fleet: Fleet) -> None:
    both = LocalEndpoint(
        address="10.1.0.1", port=8080, target_by_service_port={80: 8080, 9090: 9000, 5432: 5433}
    )
    one = LocalEndpoint(address="10.1.0.2", port=8080, target_by_service_port={80: 8080})
    filled = add_local_endpoints(snapshot(with_ports(fleet, HTTP, RPC, SQL)), {KEY: (both, one)})
    found = replace(filled.manager_assignment, resources={ENDPOINT: filled.load_assignments})
    assert addresses(found, f"{WEB}|local") == {("10.1.0.1", 8080), ("10.1.0.2", 8080)}
    assert addresses(found, f"{WEB}@9090|local") == {("10.1.0.1", 9000)}
    assert addresses(found, "5432._.web.shop.tcp.gtm.internal|local") == {("10.1.0.1", 5433)}
    assert ("10.1.0.1", 9000) in addresses(found, f"{WEB}@9090|egress")


@pytest.mark.parametrize(("known", "port"), [((9100, 80), 8080), ((80,), 9000)])
def test_the_only_port_of_a_service_is_found_among_several_of_a_cluster(
    fleet: Fleet, known: tuple[int, ...], port: int
) -> None:
    """A cluster may list its metrics first; where it has one port, that is it whatever its number."""
    told = replace(fleet, reports={(WEB, "eu"): report(*known)})
    endpoint = LocalEndpoint(address="10.1.0.1", port=9000, target_by_service_port={9100: 9000, 80: 8080})
    filled = add_local_endpoints(snapshot(told), {KEY: (endpoint,)})
    found = replace(filled.manager_assignment, resources={ENDPOINT: filled.load_assignments})
    assert addresses(found, f"{WEB}|local") == {("10.1.0.1", port)}


def test_a_change_of_an_endpoint_s_ports_reaches_every_port(fleet: Fleet) -> None:
    assignment = snapshot(with_ports(fleet, HTTP, RPC))
    endpoint = LocalEndpoint(address="10.1.0.1", port=8080, target_by_service_port={80: 8080, 9090: 9000})
    before = add_local_endpoints(assignment, {KEY: (endpoint,)})
    moved = replace(endpoint, target_by_service_port={80: 8080, 9090: 9001})
    after = add_local_endpoints(assignment, {KEY: (moved,)}, before, {KEY})
    found = replace(after.manager_assignment, resources={ENDPOINT: after.load_assignments})
    assert addresses(found, f"{WEB}@9090|local") == {("10.1.0.1", 9001)}


SUBSET = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec:
  host: web
  subsets: [{name: v1, labels: {version: v1}}]
"""


def test_subsets_are_told_once_whatever_the_ports(fleet: Fleet) -> None:
    found = snapshot(replace(with_ports(fleet, HTTP, RPC), policies=(policy_document(SUBSET),)))
    assert f"{WEB}@9090|v1|egress" in found.of(CLUSTER)
    assert read_subsets(found) == {KEY: {"v1": {"version": "v1"}}}


def server_names(found: XdsSnapshot, side: str) -> dict[str, list[str]]:
    """By filter chain."""
    listener = listener_pb2.Listener.FromString(found.of(LISTENER)[side].body)
    return {
        chain.name: list(chain.filter_chain_match.server_names)
        for chain in listener.filter_chains
        if chain.name.startswith(WEB)
    }


def test_a_service_s_names_lead_tls_to_one_port(fleet: Fleet) -> None:
    outside = ["web.example.com"]
    inside = ["web.shop.global", "web.shop.svc.clusterset.local", *outside]
    first = snapshot(with_ports(fleet, TLS, HTTP, {**TLS, "name": "more", "port": 8443}))
    assert server_names(first, "egress") == {f"{WEB} 0": inside}
    assert server_names(first, "public") == {f"{WEB} 0": outside}
    later = snapshot(with_ports(fleet, HTTP, TLS))
    assert server_names(later, "egress") == {f"{WEB}:443 0": inside}
    assert server_names(later, "public") == {}


def test_the_guard_against_loops_comes_first_whatever_the_first_port_speaks(fleet: Fleet) -> None:
    for ports in ((HTTP, SQL, RPC), (SQL, HTTP, RPC)):
        found = snapshot(with_ports(fleet, *ports))
        routes = route_pb2.RouteConfiguration.FromString(found.of(ROUTE)["egress"].body)
        host = next(each for each in routes.virtual_hosts if each.name == WEB)
        assert [index for index, each in enumerate(host.routes) if each.name == "loop"] == [0]


def test_patches_for_a_port_change_its_envoy_clusters_alone(fleet: Fleet) -> None:
    def patched(**match: object) -> set[str]:
        slow = patch("CLUSTER", "MERGE", {"connect_timeout": "7s"}, **match)
        made = built(with_ports(fleet, HTTP, RPC), envoy_filter(slow, namespace="shop"))
        assert told(made) == []
        return {
            name
            for name, each in made.snapshot.of(CLUSTER).items()
            if cluster_pb2.Cluster.FromString(each.body).connect_timeout.seconds == 7 and name.startswith(WEB)
        }

    assert patched(cluster={"portNumber": 9090}) == {f"{WEB}@9090|egress", f"{WEB}@9090|local"}
    assert patched(cluster={"portNumber": 80}) == {f"{WEB}|egress", f"{WEB}|local"}
    assert patched(cluster={"name": "outbound|9090||web.shop.svc.cluster.local"}) == {f"{WEB}@9090|egress"}
    assert len(patched(context="SIDECAR_OUTBOUND")) == 2


def test_a_route_of_an_open_port_keeps_the_access_policy_of_its_destination() -> None:
    deny_all = pack(rbac_pb2.RBACPerRoute(rbac={"rules": {}}))
    host = route_components_pb2.VirtualHost(typed_per_filter_config={ACCESS_FILTER: deny_all})
    port_host = route_components_pb2.VirtualHost()
    port_host.routes.add(name="protected", typed_per_filter_config={ACCESS_FILTER: deny_all})
    port_host.routes.add(name="open")
    matcher = port_header_matcher(9090, accepts_plaintext=False)
    prepend_port_routes(host, port_host, matcher, is_first_port_non_http=False)
    configs = {route.name: route.typed_per_filter_config[ACCESS_FILTER] for route in host.routes}
    assert configs == {"protected": deny_all, "open": pack(rbac_pb2.RBACPerRoute())}
