# SPDX-License-Identifier: Apache-2.0
"""Canaries, certificate challenges, new backends and renamed objects, from the objects to the DNS answers."""

import pytest

from gtm.model.hosts.host_services import HostServices, group_by_host
from gtm_agent.sources.kubernetes._starting_pods import GRACE_PERIOD_S
from tests.support.host_fleet import (
    ADMIN,
    BY_HOST,
    BY_OBJECT,
    EU,
    SHOP,
    US,
    Fleet,
    both_modes,
    shares,
    stored_old_reports,
)
from tests.support.ingress_clusters import EXPORTED

CANARY = {"nginx.ingress.kubernetes.io/canary": "true"}
CHALLENGE = "/.well-known/acme-challenge/token"


@pytest.fixture
def fleet():
    fleet = Fleet()
    fleet.ingress("web", {SHOP: ["web"]})
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    return fleet


def requested_hosts(fleet, rules):
    reports = group_by_host(fleet.world(rules), HostServices()).reports
    return {entry.host for each in reports.values() for entry in each["eu"].exposure.ready_http_hosts}


@pytest.mark.parametrize("canary_pods", [(), ("unready",)], ids=["no-pods", "failed-pod"])
def test_a_canary_neither_causes_nor_prevents_a_failover(fleet, canary_pods):
    for cluster in fleet.clusters:
        cluster.ingress("canary", {SHOP: ["canary"]}, CANARY)
        cluster.pods("canary", "ready")
    fleet.eu.pods("canary", *canary_pods)
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    assert requested_hosts(fleet, BY_HOST) == {SHOP}
    assert not fleet.eu.inventory.warnings_by_object()
    fleet.eu.pods("canary", "ready")
    fleet.eu.pods("web")
    assert fleet.answers(SHOP, BY_HOST) == {US}


def test_a_canary_counts_when_no_other_backend_has_pods_anywhere(fleet):
    for cluster in fleet.clusters:
        cluster.ingress("canary", {SHOP: ["canary"]}, CANARY)
        cluster.pods("canary", "ready")
        cluster.pods("web")
    fleet.eu.pods("canary")
    assert fleet.answers(SHOP, BY_HOST) == {US}


def test_a_stored_old_report_does_not_move_a_host_with_an_empty_canary(fleet):
    for cluster in fleet.clusters:
        cluster.ingress("canary", {SHOP: ["canary"]}, CANARY)
    eu, us = map(stored_old_reports, fleet.clusters)
    assert shares(BY_HOST, eu=eu, us=fleet.us.reports()) == shares(BY_HOST, eu=eu, us=us)


def test_a_gateway_does_not_export_the_route_of_an_acme_solver(fleet):
    fleet.eu.gateway("public", EU, "true", "HTTP")
    rule = {"backendRefs": [{"name": "solver", "port": 80}]}
    fleet.eu.route("solver", SHOP, ["public"], rule, {"acme.cert-manager.io/http01-solver": "true"})
    assert {key.name for key in fleet.eu.reports()} == {"web"}


@both_modes
def test_the_path_of_an_acme_challenge_moves_no_traffic(fleet, rules):
    for cluster in fleet.clusters:
        cluster.pods("solver", "ready")
    fleet.ingress("web", {SHOP: ["web", f"solver {CHALLENGE}"]})
    fleet.eu.pods("solver", "unready")
    assert fleet.answers(SHOP, rules) == {EU}


@pytest.fixture(params=["path", "object", "host"])
def rolling_out(fleet, request):
    """Add the backend `api`, which is ready only in us. Return the rules under which it shares a service."""
    fleet.us.pods("api", "ready")
    if request.param == "object":
        fleet.ingress("api", {SHOP: ["api /api"]})
        return BY_HOST
    fleet.ingress(
        "web", {SHOP: ["web", "api /api"]} if request.param == "path" else {SHOP: ["web"], ADMIN: ["api"]}
    )
    return BY_OBJECT


def test_a_new_backend_moves_no_traffic_during_its_grace_period(fleet, rolling_out):
    assert fleet.answers(SHOP, rolling_out) == {EU}
    fleet.eu.pods("api", "unready")
    fleet.eu.now_s += GRACE_PERIOD_S - 1
    assert fleet.answers(SHOP, rolling_out) == {EU}
    fleet.eu.now_s += 1
    assert fleet.answers(SHOP, rolling_out) == {US}


def test_a_new_backend_that_was_ready_fails_over_while_its_replacement_starts(fleet, rolling_out):
    assert fleet.answers(SHOP, rolling_out) == {EU}
    fleet.eu.pods("api", "ready")
    fleet.eu.pods("api", "terminating", "unready")
    assert fleet.answers(SHOP, rolling_out) == {US}


@pytest.mark.parametrize("backends", [["api"], ["web /static", "api"]], ids=["one-backend", "two-backends"])
def test_a_cluster_takes_a_new_host_only_when_all_its_backends_are_ready(fleet, backends):
    fleet.us.pods("api", "ready")
    fleet.eu.pods("api", "unready")
    fleet.ingress("web", {SHOP: ["web"], ADMIN: backends})
    assert (fleet.answers(SHOP, BY_HOST), fleet.answers(ADMIN, BY_HOST)) == ({EU}, {US})


@both_modes
def test_replacing_a_backend_with_a_missing_one_fails_over_at_once(fleet, rules):
    fleet.ingress("web", {SHOP: ["web", "admin /admin"]})
    assert fleet.answers(SHOP, rules) == {EU}
    fleet.eu.ingress("web", {SHOP: ["web", "mistyped /admin"]})
    assert fleet.answers(SHOP, rules) == {US}


@both_modes
@pytest.mark.parametrize(("emptied", "answer"), [("eu-web", US), ("eu-static", US), ("eu-admin", EU)])
def test_backends_with_different_names_are_matched_by_host_and_path(fleet, rules, emptied, answer):
    for name in ("web", "static", "admin"):
        fleet.eu.pods(f"eu-{name}", "ready")
        fleet.us.pods(f"us-{name}", "ready")
    fleet.eu.ingress("web", {SHOP: ["eu-web", "eu-static /static/", "eu-admin /admin"]})
    fleet.us.ingress("web", {SHOP: ["us-web", "us-static /static"]})
    fleet.eu.pods(emptied)
    assert fleet.answers(SHOP, rules) == {answer}


@both_modes
@pytest.mark.parametrize("root", ["/", "/*", "/(.*)"])
@pytest.mark.parametrize("is_split", [False, True], ids=["one-object", "two-objects"])
def test_a_host_is_requested_while_the_backend_of_its_root_path_is_ready(fleet, rules, root, is_split):
    others = ["admin /admin", "idle /old"]
    fleet.ingress("web", {SHOP: [f"web {root}", *([] if is_split else others)]})
    if is_split:
        fleet.ingress("others", {SHOP: others})
    assert requested_hosts(fleet, rules) == {SHOP}
    fleet.eu.pods("web")
    assert not requested_hosts(fleet, rules)


def test_an_empty_backend_that_a_header_selects_does_not_prevent_requests(fleet):
    rule = {"matches": [{"headers": [{"name": "beta"}]}], "backendRefs": [{"name": "idle", "port": 80}]}
    for cluster in fleet.clusters:
        cluster.gateway("public", cluster.address, protocol="HTTP")
        cluster.route("beta", SHOP, ["public"], rule, EXPORTED)
    assert requested_hosts(fleet, BY_HOST) == {SHOP}


@pytest.mark.parametrize("others", [[], ["admin /admin"]], ids=["alone", "beside-pods"])
def test_a_host_whose_root_the_load_balancer_answers_is_served_but_not_requested(fleet, others):
    fleet.ingress("web", {SHOP: ["action:redirect", *others]})
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    assert not requested_hosts(fleet, BY_HOST)


@pytest.mark.parametrize("deletes_first", [False, True])
def test_a_renamed_ingress_keeps_the_addresses_of_its_host_for_a_while(fleet, deletes_first):
    steps = [
        lambda: fleet.eu.ingress("renamed", {SHOP: ["web"]}, address=None),
        lambda: fleet.eu.delete_ingress("web"),
    ]
    for step in reversed(steps) if deletes_first else steps:
        step()
        fleet.eu.reports()
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    fleet.eu.now_s += GRACE_PERIOD_S - 1
    assert fleet.answers(SHOP, BY_HOST) == {EU}
    assert fleet.eu.inventory.seconds_until_expiry() == 1
    fleet.eu.now_s += 1
    assert not fleet.eu.reports(), "the agent keeps the last addresses of any service that it still reports"
    fleet.eu.ingress("renamed", {SHOP: ["web"]}, address="192.0.2.9")
    assert fleet.answers(SHOP, BY_HOST) == {"192.0.2.9"}


def test_an_ingress_without_an_address_gets_a_warning_until_it_has_one(fleet):
    fleet.eu.ingress("admin", {ADMIN: ["admin"]}, address=None)
    fleet.eu.reports()
    ((subject, (warning,)),) = fleet.eu.inventory.warnings_by_object().items()
    assert subject.object_key.name == "admin"
    assert "has no address" in warning
    fleet.eu.ingress("admin", {ADMIN: ["admin"]})
    fleet.eu.reports()
    assert not fleet.eu.inventory.warnings_by_object()
