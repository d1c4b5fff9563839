# SPDX-License-Identifier: Apache-2.0
"""What an agent reports for the hosts of Ingresses and routes."""

import asyncio
import json

import pytest

from gtm.health.ingress_hosts import find_ingresses
from gtm.model.ids import ServiceKey
from gtm.model.report import HttpHost
from gtm_agent.sources.kubernetes._starting_pods import GRACE_PERIOD_S
from tests.support.ingress_clusters import EXPORTED, IngressCluster, fleet_world
from tests.support.waiting import until

SHOP, ADMIN = "shop.example.com", "admin.example.com"
TO_WEB = {"backendRefs": [{"name": "web", "port": 80}]}
TO_HTTPS = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]}
TO_ADMIN = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"hostname": ADMIN}}]}


@pytest.fixture
def cluster():
    cluster = IngressCluster()
    cluster.pods("web", "ready", "ready")
    return cluster


def counts(cluster, name="web"):
    report = cluster.report(name)
    return report.healthy, report.total


def names(cluster):
    return {key.name for key in cluster.reports()}


def test_only_hosts_with_ready_backends_are_offered_for_http_checks(cluster):
    cluster.pods("admin", "unready")
    cluster.service("keda", type="ExternalName")
    hosts = {SHOP: ["web"], ADMIN: ["web", "admin"], "*.example.com": ["web"], "k.example.com": ["keda"]}
    cluster.ingress("web", hosts, tls=[{"hosts": [SHOP]}])
    assert cluster.report().exposure.ready_http_hosts == (
        HttpHost(host="*.example.com", gateway="192.0.2.1:443", tls=True),
        HttpHost(host=SHOP, gateway="192.0.2.1:443", tls=True),
    )


@pytest.mark.parametrize(("kind", "count"), [("HTTPRoute", 2), ("GRPCRoute", 0), ("TLSRoute", 0)])
def test_only_http_routes_are_offered_for_http_checks(cluster, kind, count):
    cluster.gateway("plain", "192.0.2.1", protocol="HTTP")
    cluster.gateway("secure", "192.0.2.2")
    cluster.route("web", SHOP, ["plain", "secure"], TO_WEB, EXPORTED, kind)
    offered = [(entry.gateway, entry.tls) for entry in cluster.report().exposure.ready_http_hosts]
    assert offered == [("192.0.2.1:80", False), ("192.0.2.2:443", True)][:count]


def test_an_annotation_exempts_a_host_from_http_checks_by_all_its_objects(cluster):
    def checked():
        (ingress,) = find_ingresses(fleet_world({"eu": cluster.reports()}), ["eu"]).values()
        assert ServiceKey("shop", "web") in ingress.services, "it still leaves with the address"
        return set(ingress.hosts)

    cluster.ingress("admin", {ADMIN: ["web"]})
    cluster.ingress("api", {SHOP: ["web /api"]})
    for value, expected in (("TCP", {ADMIN}), ("TPC", {ADMIN}), ("HTTP", {ADMIN, SHOP})):
        cluster.ingress("web", {SHOP: ["web"]}, {"gtm.internal/ingress-check": value})
        assert checked() == expected
        assert bool(cluster.inventory.errors) == (value == "TPC")


def test_the_hosts_for_http_checks_are_limited(cluster):
    cluster.ingress("web", {f"h{index}.example.com": ["web"] for index in range(1001)})
    exposure = cluster.report().exposure
    assert (len(exposure.ready_http_hosts), len(exposure.host_groups)) == (1000, 1)


@pytest.mark.parametrize(
    ("backends", "with_root", "path_only"),
    [
        (["web", "web /v1"], [""], []),
        (["web /v2", "web /v1"], ["/v1"], []),
        (["web /v1/*"], ["/v1/"], []),
        (["web /v1(/|$)(.*)"], ["/v1"], []),
        (["web /v1/?(.*)"], ["/v1/"], []),
        (["web /(.*)", "web /v1"], [""], []),
        (["web /v[0-9]+"], [""], []),
        (["web /.well-known/acme-challenge/x", "web /v1"], ["/v1"], []),
        (["admin /admin", "web /v1"], ["/v1"], []),
        (["action:login /admin", "web /admin", "web /v1"], ["/v1"], []),
        (["admin", "web /v1"], [], ["/v1"]),
        (["action:login", "web /v1"], [], ["/v1"]),
        (["keda", "web /v1"], [], ["/v1"]),
        (["keda /v1", "admin /v2"], [], []),
    ],
)
def test_a_host_is_offered_with_a_path_that_it_routes_to_ready_pods(cluster, backends, with_root, path_only):
    """Older witnesses request `/` of every host in `ready_http_hosts`."""
    cluster.pods("admin", "unready")
    cluster.service("keda", type="ExternalName")
    cluster.ingress("web", {SHOP: backends})
    exposure = cluster.report().exposure
    assert [entry.path for entry in exposure.ready_http_hosts] == with_root
    assert [entry.path for entry in exposure.path_only_hosts] == path_only


@pytest.mark.parametrize(
    ("route_labels", "addresses"),
    [(None, ("192.0.2.1:443",)), (EXPORTED, ("192.0.2.1:443", "192.0.2.2:443"))],
)
def test_a_route_uses_unlabelled_gateways_only_with_its_own_label(cluster, route_labels, addresses):
    cluster.gateway("public", "192.0.2.1", "true")
    cluster.gateway("unlabelled", "192.0.2.2")
    cluster.gateway("internal", "10.0.0.1", "false")
    cluster.route("web", SHOP, ["public", "unlabelled", "internal"], TO_WEB, route_labels)
    assert cluster.report().served.public == addresses


def test_an_exported_route_with_only_an_internal_gateway_is_told_why_it_is_not_exported(cluster):
    cluster.gateway("internal", "10.0.0.1", "false")
    cluster.route("web", SHOP, ["internal"], TO_WEB, EXPORTED)
    assert not cluster.reports()
    assert "its Gateway has the label" in cluster.inventory.errors[ServiceKey("shop", "web")][0]


def test_an_alb_action_is_no_backend(cluster):
    action = {"alb.ingress.kubernetes.io/actions.tls": '{"type": "redirect"}'}
    cluster.ingress("web", {SHOP: ["action:tls", "web"]}, action)
    assert counts(cluster) == (2, 2)
    cluster.ingress("web", {SHOP: ["action:tls"]}, action)
    assert counts(cluster) == (1, 1)


@pytest.mark.parametrize("spell", [str, str.title], ids=["camel-case", "capitalized"])
def test_an_alb_forward_action_is_as_healthy_as_its_weighted_services(cluster, spell):
    def keys(**fields):
        return {spell(name[0]) + name[1:]: value for name, value in fields.items()}

    groups = [keys(serviceName="web", servicePort="80"), keys(serviceName="old", servicePort=80, weight=0)]
    action = json.dumps(keys(forwardConfig=keys(targetGroups=groups)))
    cluster.ingress("web", {SHOP: ["action:split"]}, {"alb.ingress.kubernetes.io/actions.split": action})
    assert counts(cluster) == (2, 2)
    cluster.pods("web", "unready", "unready")
    assert counts(cluster) == (0, 2)


def test_a_redirect_and_an_external_name_are_served(cluster):
    cluster.gateway("public", "192.0.2.1", "true")
    cluster.route("old", "old.example.com", ["public"], TO_ADMIN)
    cluster.service("keda", type="ExternalName")
    cluster.ingress("web", {SHOP: ["keda"]})
    assert (counts(cluster, "old"), counts(cluster)) == ((1, 1), (1, 1))
    assert not cluster.inventory.errors
    assert not cluster.inventory.warnings_by_object()


def test_a_route_whose_backends_have_no_weight_is_not_served(cluster):
    cluster.gateway("public", "192.0.2.1", "true")
    cluster.route("web", SHOP, ["public"], {"backendRefs": [{"name": "web", "port": 80, "weight": 0}]})
    assert not cluster.reports()


def test_a_redirect_yields_its_host_to_an_object_with_pods(cluster):
    cluster.gateway("plain", "192.0.2.1", protocol="HTTP")
    cluster.route("redirect", SHOP, ["plain"], TO_HTTPS, EXPORTED)
    assert names(cluster) == {"redirect"}
    cluster.ingress("web", {SHOP: ["web"]})
    assert names(cluster) == {"web"}
    cluster.delete_ingress("web")
    assert names(cluster) == {"redirect"}


def test_a_gateway_does_not_export_a_redirect_to_https(cluster):
    cluster.gateway("plain", "192.0.2.1", "true", "HTTP")
    cluster.route("redirect", SHOP, ["plain"], TO_HTTPS)
    assert not cluster.reports()


def test_an_empty_backend_causes_a_warning_on_its_object(cluster):
    cluster.pods("admin")
    cluster.ingress("web", {SHOP: ["web", "admin", "gone"]})
    cluster.reports()
    ((subject, (empty, missing)),) = cluster.inventory.warnings_by_object().items()
    assert (subject.kind, subject.object_key.name) == ("Ingress", "web")
    assert "shop/admin has no pods" in empty
    assert "DNS" not in empty, "the agent does not know whether this object decides the host's answers"
    assert "shop/gone does not exist" in missing
    cluster.pods("admin", "ready")
    cluster.pods("gone", "unready")
    cluster.reports()
    assert not cluster.inventory.warnings_by_object()


@pytest.fixture(params=["Ingress", "LoadBalancer"])
def exposed(cluster, request):
    if request.param == "Ingress":
        cluster.ingress("web", {SHOP: ["web"]})
    else:
        cluster.service("web", EXPORTED, type="LoadBalancer")
    assert counts(cluster) == (2, 2)
    return cluster


def test_a_new_pod_counts_only_after_its_grace_period(exposed):
    exposed.pods("web", "ready", "ready", "unready", "terminating")
    exposed.now_s += GRACE_PERIOD_S - 1
    exposed.pods("web", "ready", "ready", "unready", "terminating", "unready")
    assert counts(exposed) == (2, 2)
    assert exposed.starting_pods.seconds_until_expiry() == 1
    exposed.now_s += 1
    assert counts(exposed) == (2, 3)


def test_a_pod_that_was_ready_and_then_failed_counts(exposed):
    for state in ("unready", "ready", "unready"):
        exposed.pods("web", "ready", "ready", state)
    assert counts(exposed) == (2, 3)


def test_a_cluster_with_only_new_pods_is_down_but_remains_a_last_resort(exposed):
    exposed.pods("web")
    exposed.pods("web", "unready")
    assert counts(exposed) == (0, 1)


def test_new_pods_count_behind_the_gateways_of_gtm(cluster):
    cluster.service("web", EXPORTED)
    assert counts(cluster) == (2, 2)
    cluster.pods("web", "ready", "ready", "unready")
    assert counts(cluster) == (2, 3)


async def test_a_restarted_agent_still_tells_new_pods_from_failed_ones(tmp_path):
    def start(*pods):
        cluster = IngressCluster(state_file=tmp_path / "starting.json")
        cluster.ingress("web", {SHOP: ["web"]})
        cluster.pods("web", *pods)
        cluster.reports()
        return cluster

    first = start("ready", "ready")
    first.pods("web", "ready", "unready", "unready")
    saving = asyncio.create_task(first.starting_pods.saved.run())
    await until((tmp_path / "starting.json").exists)
    saving.cancel()
    assert counts(first) == counts(start("ready", "unready", "unready")) == (1, 2)


async def test_a_restarted_agent_still_knows_a_new_backend(tmp_path):
    def start(*backends):
        cluster = IngressCluster(state_file=tmp_path / "starting.json")
        cluster.pods("web", "ready")
        cluster.pods("api")
        cluster.ingress("web", {SHOP: backends})
        return cluster

    def optional(cluster):
        return [backend.name for backend in cluster.report().exposure.backends if backend.is_optional]

    assert optional(start("web", "api /api")) == []
    first = start("web")
    first.reports()
    first.ingress("web", {SHOP: ["web", "api /api"]})
    assert optional(first) == ["shop/api"]
    saving = asyncio.create_task(first.starting_pods.saved.run())
    await until((tmp_path / "starting.json").exists)
    saving.cancel()
    assert optional(start("web", "api /api")) == ["shop/api"]
