# SPDX-License-Identifier: Apache-2.0
"""The health of each host, from the Kubernetes objects of two clusters to the DNS answers."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.document import DnsPublication
from gtm.model.document_base import LABEL
from gtm.model.hosts.host_services import HostServices, group_by_host, host_service_name
from gtm.model.ids import ServiceKey
from gtm.model.persistent_map import Map
from gtm.policy.multicluster.implicit_services import ImplicitServiceState, add_implicit_services
from tests.support.host_fleet import (
    ADMIN,
    BY_HOST,
    BY_OBJECT,
    EU,
    SHOP,
    US,
    Fleet,
    answers,
    both_modes,
    shares,
    stored_old_reports,
)
from tests.support.ingress_clusters import (
    EXPORTED,
    first_cycle,
    fleet_world,
    global_service,
    zone,
)

US_FIRST = {"strategy": "failover", "order": ["us", "eu"]}


@pytest.fixture
def fleet():
    return Fleet()


def test_ingresses_with_different_names_fail_over_as_one_service(fleet):
    fleet.eu.ingress("eu-web", {SHOP: ["web"]})
    fleet.us.ingress("us-web", {SHOP: ["web"]})
    assert fleet.services(BY_OBJECT) == {"shop/eu-web", "shop/us-web"}
    assert fleet.services(BY_HOST) == {"shop/shop-example-com"}
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    fleet.eu.pods("web")
    assert fleet.answers(SHOP, BY_HOST) == {US}


def test_only_the_clusters_that_have_a_host_are_answered(fleet):
    fleet.eu.ingress("web", {SHOP: ["web"]})
    fleet.us.ingress("web", {SHOP: ["web"], ADMIN: ["admin"]})
    assert (fleet.answers(SHOP, BY_HOST), fleet.answers(ADMIN, BY_HOST)) == ({EU}, {US})


@pytest.mark.parametrize("labels", [None, EXPORTED], ids=["plain", "exported-service"])
def test_a_failed_host_moves_without_the_other_hosts_of_its_ingress(fleet, labels):
    fleet.ingress("web", {SHOP: ["web"], ADMIN: ["admin"]})
    fleet.eu.service("web", labels)
    fleet.eu.pods("admin", "unready")
    assert (fleet.answers(SHOP, BY_HOST), fleet.answers(ADMIN, BY_HOST)) == ({EU}, {US})


def test_a_host_is_answered_only_with_its_own_load_balancers(fleet):
    fleet.ingress("web", {SHOP: ["web"]})
    fleet.eu.ingress("admin", {ADMIN: ["admin"]}, {"gtm.internal/service": "web"}, address="192.0.2.9")
    assert (fleet.answers(SHOP, BY_HOST), fleet.answers(ADMIN, BY_HOST)) == ({EU}, {"192.0.2.9"})


def test_a_host_with_two_ingresses_fails_over_when_either_backend_dies(fleet):
    fleet.ingress("web", {SHOP: ["web"]})
    fleet.ingress("admin", {SHOP: ["admin"]})
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    fleet.eu.pods("admin")
    assert fleet.answers(SHOP, BY_HOST) == {US}


def test_an_ingress_without_tls_adds_no_second_port_to_a_host(fleet):
    fleet.eu.ingress("web", {SHOP: ["web"]}, tls=[{"hosts": [SHOP]}])
    fleet.eu.ingress("admin", {SHOP: ["admin"]})
    plan = first_cycle(fleet.world(BY_HOST)).plan.services["shop/shop-example-com"]
    assert plan.clusters["eu"].public_gateways == (f"{EU}:443",)


def test_namespaces_are_never_merged(fleet):
    fleet.eu.ingress("web", {SHOP: ["web"]})
    fleet.us.pods("zoo/web", "ready")
    fleet.us.ingress("zoo/web", {SHOP: ["web"]})
    fleet.eu.pods("web", "unready")
    assert fleet.services(BY_HOST) == {"shop/shop-example-com", "zoo/shop-example-com"}
    assert fleet.answers(SHOP, BY_HOST) == {EU}


def test_a_global_service_keeps_its_objects(fleet):
    fleet.ingress("web", {SHOP: ["web"], ADMIN: ["admin"]})
    service = global_service("web", routing=US_FIRST)
    assert fleet.services(BY_HOST, service) == {"shop/web"}
    assert fleet.answers(ADMIN, BY_HOST, service) == {US}


def test_a_global_service_with_the_name_of_a_host_configures_it(fleet):
    fleet.ingress("web", {SHOP: ["web"], ADMIN: ["admin"]})
    assert fleet.answers(ADMIN, BY_HOST, global_service("admin-example-com", routing=US_FIRST)) == {US}


def test_an_ingress_that_is_named_like_a_host_service_is_still_split(fleet):
    fleet.eu.ingress("shop-example-com", {SHOP: ["web"], ADMIN: ["admin"]})
    fleet.us.ingress("shop-example-com", {ADMIN: ["admin"]})
    fleet.eu.pods("admin")
    assert (fleet.answers(SHOP, BY_HOST), fleet.answers(ADMIN, BY_HOST)) == ({EU}, {US})
    assert set(first_cycle(fleet.world(BY_HOST)).plan.services["shop/shop-example-com"].hosts) == {SHOP}


def test_hosts_of_other_zones_stay_with_their_object(fleet):
    fleet.ingress("web", {SHOP: ["web"], "admin.example.org": ["admin"]})
    plans = first_cycle(fleet.world(BY_HOST)).plan.services
    assert {name: plan.hosts for name, plan in plans.items()} == {
        "shop/shop-example-com": (SHOP,),
        "shop/web": ("admin.example.org",),
    }


def test_a_publication_can_opt_in_and_give_the_default_routing(fleet):
    fleet.ingress("web", {SHOP: ["web"]})
    spec = {"zone": "example.com", "owner": "gtm", "route53": {}, "clusterHosts": True}
    spec |= {"servicePerHost": True, "defaultRouting": US_FIRST}
    publication = DnsPublication.model_validate({"metadata": {"name": "hosted"}, "spec": spec})
    (route,) = first_cycle(fleet.world(publication)).plan.services["shop/shop-example-com"].client_routes()
    assert set(route.weights) == {"us"}


def test_default_routing_does_not_apply_to_an_exported_service(fleet):
    fleet.ingress("web", {SHOP: ["web"]})
    rules = zone(defaultRouting=US_FIRST)
    assert fleet.answers(SHOP, rules) == {US}
    fleet.eu.service("web", EXPORTED)
    (service,) = first_cycle(fleet.world(rules)).world.global_services().values()
    assert service.spec.routing.strategy == "nearest"


@both_modes
@pytest.mark.parametrize("second_host", [SHOP, ADMIN])
@pytest.mark.parametrize("failed_pods", [(), ("unready", "unready")])
def test_a_backend_that_is_empty_everywhere_does_not_prevent_a_failover(
    fleet, rules, second_host, failed_pods
):
    fleet.ingress(
        "web", {SHOP: ["web", "admin"]} if second_host == SHOP else {SHOP: ["web"], ADMIN: ["admin"]}
    )
    for cluster in fleet.clusters:
        cluster.pods("admin")
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.pods("web", *failed_pods)
    assert fleet.answers(SHOP, rules) == {US}


@both_modes
def test_empty_backends_are_recognized_when_each_cluster_has_its_own_names(rules):
    fleet = Fleet()
    for name, cluster in zip(("eu", "us"), fleet.clusters, strict=True):
        cluster.pods(f"{name}-api", "ready")
        cluster.ingress("web", {SHOP: ["web", f"{name}-api", f"{name}-missing"]})
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.pods("eu-api")
    assert fleet.answers(SHOP, rules) == {US}


@both_modes
def test_a_backend_that_is_empty_in_one_cluster_fails_over_even_if_the_other_is_silent(fleet, rules):
    fleet.ingress("web", {SHOP: ["web", "admin"]})
    fleet.eu.pods("admin")
    world = fleet.world(rules)
    assert answers(world, SHOP) == {US}
    assert answers(world.evolve(heartbeats=world.heartbeats.delete("us")), SHOP) == {US}


@both_modes
def test_a_stored_old_report_does_not_move_a_host_with_an_empty_backend(fleet, rules):
    fleet.ingress("web", {SHOP: ["web", "admin"]})
    for cluster in fleet.clusters:
        cluster.pods("admin")
    eu, us = map(stored_old_reports, fleet.clusters)
    before = answers(fleet_world({"eu": eu, "us": us}, rules), SHOP)
    assert answers(fleet_world({"eu": eu, "us": fleet.us.reports()}, rules), SHOP) == before
    assert EU in before


@pytest.fixture(params=["ExternalName", "redirect", "ALB action"])
def podless_primary(fleet, request):
    fleet.us.ingress("web", {SHOP: ["web"]})
    if request.param == "redirect":
        fleet.eu.gateway("public", EU)
        rule = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"hostname": ADMIN}}]}
        fleet.eu.route("web", SHOP, ["public"], rule, EXPORTED)
    elif request.param == "ExternalName":
        fleet.eu.service("keda", type="ExternalName", externalName="keda.example.net")
        fleet.eu.ingress("web", {SHOP: ["keda"]})
    else:
        fleet.eu.ingress("web", {SHOP: ["action:maintenance"]})
    return fleet


def test_an_object_without_pods_serves_only_while_no_cluster_has_a_ready_pod(podless_primary):
    assert podless_primary.answers(SHOP, BY_OBJECT) == {US}
    podless_primary.us.pods("web", "unready", "unready")
    assert podless_primary.answers(SHOP, BY_OBJECT) == {EU}


def test_an_object_without_pods_is_an_ordinary_cluster_with_a_service_per_host(podless_primary):
    assert podless_primary.answers(SHOP, BY_HOST) == {EU}


@both_modes
def test_an_ingress_with_only_alb_actions_fails_over_with_the_pods_of_its_host(fleet, rules):
    fleet.ingress("actions", {SHOP: ["action:ssl-redirect"]})
    fleet.ingress("web", {SHOP: ["web"]})
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.pods("web", "unready", "unready")
    assert fleet.answers(SHOP, rules) == {US}


@both_modes
def test_a_host_still_fails_over_between_stored_old_and_current_reports(fleet, rules):
    fleet.ingress("web", {SHOP: ["web"]})
    assert shares(rules, eu=stored_old_reports(fleet.eu, 0, 2), us=fleet.us.reports()) == {"us": 100}
    fleet.eu.pods("web", "unready", "unready")
    assert shares(rules, eu=fleet.eu.reports(), us=stored_old_reports(fleet.us, 2, 2)) == {"us": 100}


@both_modes
@pytest.mark.parametrize(
    "pods", [("unready",), ("terminating",), ("unready", "terminating"), ("unready",) * 4], ids="+".join
)
def test_deploying_and_scaling_move_no_traffic(fleet, rules, pods):
    fleet.ingress("web", {SHOP: ["web"]})
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.pods("web", "ready", "ready", *pods)
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.pods("web", "terminating", "terminating", *pods)
    assert fleet.answers(SHOP, rules) == {US}


def test_a_change_keeps_the_reports_of_other_hosts(fleet):
    fleet.ingress("web", {SHOP: ["web"], ADMIN: ["admin"]})
    world = fleet.world(BY_HOST)
    before = group_by_host(world, HostServices())
    fleet.eu.pods("admin", "ready", "ready")
    after = group_by_host(world.evolve(services=fleet.world().services), before)
    shop, admin = (ServiceKey("shop", host_service_name(host)) for host in (SHOP, ADMIN))
    assert after.reports[shop] is before.reports[shop]
    assert after.reports[admin]["eu"].healthy == 2


NAMES = st.sampled_from(["web", "admin", "shop-example-com"])
HOSTS = st.dictionaries(
    st.sampled_from([SHOP, ADMIN, "a.example.org"]), st.lists(NAMES, min_size=1), max_size=3
)
STEPS = st.tuples(st.integers(0, 1), NAMES, HOSTS, st.booleans(), st.sets(NAMES, max_size=1))


@given(st.lists(STEPS, max_size=6))
def test_incremental_regrouping_equals_regrouping_from_scratch(steps):
    fleet, state, world = Fleet(), ImplicitServiceState(), None
    for cluster, name, hosts, is_by_host, configured in steps:
        if hosts:
            fleet.clusters[cluster].ingress(name, hosts)
        else:
            fleet.clusters[cluster].delete_ingress(name)
        new = fleet.world(BY_HOST if is_by_host else BY_OBJECT, *map(global_service, configured))
        if world is not None:  # As in the store's state, unchanged values stay the same objects.
            kept = {key: old for key, old in world.services.items() if old == new.services.get(key)}
            documents = world.documents if world.documents == new.documents else new.documents
            new = new.evolve(
                services=Map(new.services).update(kept), documents=documents, created=world.created
            )
        world, state = new, add_implicit_services(new, state)
        fresh = add_implicit_services(world, ImplicitServiceState())
        assert (state.reports_by_service, state.all_documents) == (
            fresh.reports_by_service,
            fresh.all_documents,
        )


def test_similar_hosts_get_different_valid_names():
    hosts = [
        "a-b.example.com",
        "a.b.example.com",
        "a--b.example.com",
        "*.example.com",
        "wildcard.example.com",
    ]
    hosts += ["_a.example.com", "a.example.com", f"{'a' * 63}.example.com", f"{'a' * 63}.example.org"]
    names = set(map(host_service_name, hosts))
    assert len(names) == len(hosts)
    assert all(re.match(LABEL, name) for name in names)
