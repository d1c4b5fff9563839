# SPDX-License-Identifier: Apache-2.0
"""Which ports an injected sidecar serves, and when it may call a Service directly."""

import json
from dataclasses import replace

import pytest
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment
from envoy.config.route.v3.route_pb2 import RouteConfiguration

from gtm.model.errors import WireError
from gtm.model.ids import ServiceKey
from gtm.model.interception import INJECTED_LABEL, ExportedKubernetesService
from gtm.policy.load import load_documents
from gtm.xds.gateway.localize import LocalEndpoint, add_local_endpoints
from gtm.xds.resource import LISTENER
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.resources.names import SIDECAR_LABEL
from gtm.xds.sidecar.interception import build_interception, intercepted_services
from gtm.xds.sidecar.node import SidecarNodeMetadata
from gtm.xds.snapshot import build_snapshot
from tests.support.gateway_world import Fleet, service_document
from tests.support.pki import cluster_trust_domain, make_pki

CLUSTERS = ("eu", "us", "ap")
WEB = ExportedKubernetesService(
    key=ServiceKey("shop", "web"),
    intercepted_cluster_ips=("10.96.0.1",),
    selector=frozenset({("app", "web")}),
    target_ports=((80, "http"),),
)
POD = SidecarNodeMetadata(intercept="ipv4", labels="app=web,version=v1", named_ports="http=8080")
IDENTITY = """
apiVersion: gtm.internal/v1alpha1
kind: WorkloadIdentity
metadata: {name: default}
spec: {meshes: [{trustDomain: workloads.test, clusters: [%s], trustBundle: %s}]}
"""


def manifest(group, kind, spec):
    metadata = "{namespace: shop, name: a}"
    return f"\n---\napiVersion: {group}.istio.io/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {spec}"


DENY_ALL = manifest("security", "AuthorizationPolicy", "{selector: {matchLabels: {app: web}}}")


@pytest.fixture(scope="module")
def build_assignment(tmp_path_factory):
    bundles = make_pki(tmp_path_factory.mktemp("pki"), list(CLUSTERS)).bundles()
    mesh_bundle = json.dumps(bundles[cluster_trust_domain("ap")].pem().decode())

    def assignment(manifests="", *, spec=None, services=(WEB,), clusters=CLUSTERS, mesh_cluster="eu"):
        fleet = Fleet(
            domains={name: cluster_trust_domain(name) for name in clusters},
            bundles=bundles,
            services=tuple(service_document(str(service.key), spec=spec) for service in services),
            exports={str(service.key): clusters for service in services},
            policies=tuple(load_documents(IDENTITY % (mesh_cluster, mesh_bundle) + manifests)[0]),
        )
        return build_snapshot(fleet.world(), fleet.plan(), "eu")

    return assignment


@pytest.fixture(scope="module")
def build(build_assignment):
    def resources(manifests="", *, services=(WEB,), namespace="shop", **options):
        assignment = build_assignment(manifests, services=services, **options)
        intercepted = intercepted_services(assignment, services)
        return {resource.name: resource for resource in build_interception(intercepted, namespace, POD)}

    return resources


@pytest.mark.parametrize(
    ("manifests", "spec", "expected"),
    [
        ("", None, "gateways-then-direct"),
        ("", {"routing": {"policy": {"forbiddenClusters": ["us"]}}}, "gateways-then-direct"),
        ("", {"routing": {"policy": {"forbiddenClusters": ["eu"]}}}, "gateways"),
        ("", {"routing": {"policy": {"residency": {"eu-region": ["us-region"]}}}}, "gateways"),
        (DENY_ALL, None, "gateways"),
        (manifest("security", "PeerAuthentication", "{mtls: {mode: STRICT}}"), None, "gateways"),
        (
            manifest("networking", "VirtualService", "{hosts: [web], http: [{redirect: {uri: /a}}]}"),
            None,
            "gateways",
        ),
    ],
)
def test_policies_decide_the_direct_fallback(build, manifests, spec, expected):
    routes = RouteConfiguration.FromString(build(manifests, spec=spec)["outbound|shop/web|80"].body)
    assert routes.virtual_hosts[0].routes[0].route.cluster == expected


def test_sidecars_intercept_nothing_in_a_cluster_that_no_mesh_covers(build):
    intercepting = {"inbound|8080", "outbound|shop/web|80"}
    assert intercepting <= build(mesh_cluster="eu").keys()
    assert not intercepting & build(mesh_cluster="us").keys()


def test_gateways_use_mutual_tls_only_while_a_mesh_covers_their_cluster(build_assignment):
    pods = {WEB.key: (LocalEndpoint(address="10.1.0.1", port=8080, labels={INJECTED_LABEL: "true"}),)}
    localized, uses_mutual_tls = None, []
    for mesh_cluster in ("us", "eu", "us"):
        localized = add_local_endpoints(build_assignment(mesh_cluster=mesh_cluster), pods, localized)
        message = ClusterLoadAssignment.FromString(localized.load_assignments["shop/web|local"].body)
        socket_match = message.endpoints[0].lb_endpoints[0].metadata.filter_metadata[SOCKET_MATCH]
        uses_mutual_tls.append(SIDECAR_LABEL in socket_match.fields)
    assert uses_mutual_tls == [False, True, False]


def test_the_configuration_does_not_depend_on_the_number_of_clusters(build):
    assert build(clusters=("eu",)) == build()


def test_a_pod_serves_only_the_services_of_its_namespace_that_select_it(build):
    assert "inbound|8080" in build()
    assert "inbound|8080" not in build(namespace="other")
    for selector in (frozenset(), frozenset({("app", "web"), ("version", "v2")})):
        assert "inbound|8080" not in build(services=[replace(WEB, selector=selector)])


def test_the_first_ports_correspond_even_if_their_numbers_differ(build):
    resources = build(services=[replace(WEB, target_ports=((81, 8081), (82, 8082)))])
    assert resources.keys() & {"inbound|8081", "inbound|8082"} == {"inbound|8081"}


def test_ports_that_the_global_service_omits_get_listeners_only_under_a_policy(build):
    services = [replace(WEB, target_ports=((80, 8080), (81, 8081), (82, 8082)))]
    unlisted = {"inbound|8081", "inbound|8082"}
    assert unlisted <= build(DENY_ALL, services=services).keys()
    assert not unlisted & build(services=services).keys()


def test_a_port_keeps_the_listener_of_the_global_service_that_lists_it(build):
    admin = replace(WEB, key=ServiceKey("shop", "admin"), target_ports=((80, 8081),))
    resources = build(DENY_ALL, services=[replace(WEB, target_ports=((80, 8080), (81, 8081))), admin])
    assert b"inbound|shop/admin|80" in resources["inbound|8081"].body


def test_a_second_service_without_policies_does_not_open_a_port(build):
    resources = build(DENY_ALL, services=[replace(WEB, key=ServiceKey("shop", "alias")), WEB])
    assert b"inbound|shop/web|80" in resources["inbound|8080"].body


def test_a_host_cannot_select_a_protected_service_on_the_same_server(build):
    services = [replace(WEB, key=ServiceKey("shop", "alias")), WEB]
    same_policy = manifest("security", "AuthorizationPolicy", "{}")
    assert b"AUTHORITY" not in build(DENY_ALL, services=services)["outbound|shop/alias|80"].body
    assert b"AUTHORITY" in build(same_policy, services=services)["outbound|shop/alias|80"].body


@pytest.mark.parametrize(
    "changes",
    [
        {"kube_proxy_settings": ("internalTrafficPolicy: Local",)},
        {"blocked_ports": frozenset({80})},
        {"intercepted_cluster_ips": (), "opted_out_ips": ("10.96.0.1",)},
    ],
)
def test_calls_to_a_single_active_service_are_never_direct(build, changes):
    services = [replace(WEB, **changes)]
    assert "outbound|shop/web|80" not in build(services=services)
    resources = build(services=services, spec={"routing": {"singleActive": "manual"}})
    routes = RouteConfiguration.FromString(resources["outbound|shop/web|80"].body)
    assert routes.virtual_hosts[0].routes[0].route.cluster == "gateways"


def test_a_new_authorization_policy_replaces_no_listener(build):
    before, after = (
        [resource for resource in build(manifests).values() if resource.type_url == LISTENER]
        for manifests in ("", DENY_ALL)
    )
    assert before == after


@pytest.mark.parametrize(
    "metadata",
    [
        {"intercept": "yes"},
        {"named_ports": "http"},
        {"named_ports": "http=70000"},
        {"intercept": "ipv4", "service": "web"},
    ],
)
def test_invalid_node_metadata_is_rejected(metadata):
    with pytest.raises(WireError):
        SidecarNodeMetadata.from_metadata(metadata)
