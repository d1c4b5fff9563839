# SPDX-License-Identifier: Apache-2.0
"""A host moves to the successor that its owner names. DNS is asked after every step of the planner."""

import itertools
import json

import pytest
from msgspec.structs import replace

from gtm.model.hosts.ownership import SUCCESSOR
from gtm.model.hosts.status import HostStatuses
from gtm.model.ids import ServiceKey
from gtm.model.override import Action, Override
from gtm.model.report import HostSuccessor, LocalityHealth, Served
from gtm.model.sync_record import COPIES
from gtm.policy.analysis.rules import analyze, hosts_claimed_twice
from gtm.policy.finding import Severity
from gtm.policy.translate.document_set import build_document_set
from gtm.store import keys
from tests.support import host_owners
from tests.support.host_owners import HOST, listing, report, zone

CLUSTERS = ("eu", "us")


class Fleet(host_owners.Fleet):
    answers = None

    def plan(self):
        super().plan()
        if self.answers is not None and self.answers[-1] != (answer := self.answering()):
            self.answers.append(answer)

    def ingress(self, service, successor=None, clusters=CLUSTERS, healthy=2):
        key = ServiceKey.parse(service)
        plain = report(key.namespace, HOST)
        successors = (HostSuccessor(HOST, successor),) if successor else ()
        localities = (LocalityHealth(total=2, healthy=healthy),)
        named = replace(plain, localities=localities, exposure=replace(plain.exposure, successors=successors))
        for cluster in clusters:
            self.put({keys.service_report(cluster, key): named})

    def prune(self, service):
        for cluster in CLUSTERS:
            self.unexport(service, cluster)

    def finish_ramps(self):
        for _ in range(20):
            self.wait(30)

    def force_down(self, service, cluster="eu"):
        override = Override(
            cluster=cluster, action=Action.FORCE_DOWN, service=service, owner="a", reason="r", created_at=0
        )
        self.put({keys.override(service.replace("/", "-")): override})

    def clusters_in_dns(self):
        """Return the clusters that get the host's clients, from whichever service has it."""
        (plan,) = (plan for plan in self.cycle.plan.services.values() if HOST in plan.hosts)
        return {target.cluster for route in plan.client_routes() for target in route.targets if target.weight}

    def status(self, service="rival/web"):
        (status,) = HostStatuses(self.cycle.world).of(ServiceKey.parse(service))
        return status.message


def serving(*documents, **zone_spec):
    fleet = Fleet(zone(**zone_spec), *documents)
    fleet.ingress("shop/web")
    fleet.answers = [fleet.answering()]
    return fleet


def annotated(service, **annotations):
    metadata = service.metadata.model_copy(update={"annotations": service.metadata.annotations | annotations})
    return service.model_copy(update={"metadata": metadata})


@pytest.mark.parametrize("per_host", [False, True])
@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
def test_the_host_moves_without_a_gap_in_any_order_of_the_steps(order, per_host):
    fleet = serving(servicePerHost=per_host)
    steps = [("rival/web",), ("shop/web", "rival", ["eu"]), ("shop/web", "rival", ["us"])]
    for index in order:
        assert fleet.answers == ["shop"]
        fleet.ingress(*steps[index])
    assert fleet.answers == ["shop", "rival"]
    fleet.prune("shop/web")
    assert fleet.answers == ["shop", "rival"]


@pytest.mark.parametrize(
    ("in_eu", "in_us", "namespaces"),
    [
        ("rival", None, []),
        ("rival", "third", []),
        ("third", "third", []),
        ("shop", "shop", []),
        ("rival", "rival", ["shop"]),
    ],
)
def test_otherwise_the_host_stays_protected(in_eu, in_us, namespaces):
    fleet = serving(namespaces=namespaces)
    fleet.ingress("shop/web", in_eu, ["eu"])
    fleet.ingress("shop/web", in_us, ["us"])
    fleet.ingress("rival/web", "rival")
    fleet.prune("shop/web")
    assert fleet.answers == ["shop", None]


def test_a_silent_cluster_whose_report_is_lost_has_named_nobody():
    fleet = serving()
    fleet.put({keys.heartbeat("us"): None})
    fleet.unexport("shop/web", "us")
    fleet.ingress("rival/web", clusters=["eu"])
    fleet.ingress("shop/web", "rival", ["eu"])
    assert fleet.answers == ["shop"]
    fleet.heartbeat("us")
    assert fleet.answers == ["shop", "rival"]


@pytest.mark.parametrize("is_pruned", [False, True])
def test_a_successor_without_healthy_pods_waits_for_them_or_for_the_end_of_the_old_claim(is_pruned):
    fleet = serving()
    fleet.ingress("rival/web", healthy=0)
    fleet.ingress("shop/web", "rival")
    assert fleet.answers == ["shop"]
    if is_pruned:
        fleet.prune("shop/web")
    else:
        fleet.ingress("rival/web")
        fleet.finish_ramps()
    assert fleet.answers == ["shop", "rival"]


def test_a_successor_waits_for_its_load_balancer():
    fleet = serving()
    without_address = replace(report("rival", HOST), served=Served())
    fleet.put({keys.service_report("eu", ServiceKey("rival", "web")): without_address})
    fleet.ingress("shop/web", "rival")
    assert fleet.answers == ["shop"]
    fleet.ingress("rival/web")
    assert fleet.answers == ["shop", "rival"]


_FAILOVER = {"strategy": "failover", "order": ["eu", "us"]}


@pytest.mark.parametrize("starts_unhealthy", [False, True])
def test_the_standby_gets_no_clients_although_it_syncs_the_move_first(starts_unhealthy):
    fleet = serving(defaultRouting=_FAILOVER)
    fleet.ingress("rival/web", clusters=["us"])
    if starts_unhealthy:
        fleet.ingress("rival/web", clusters=["eu"], healthy=0)
    fleet.ingress("shop/web", "rival")
    assert fleet.clusters_in_dns() == {"eu"}
    assert "it moves when rival/web has a healthy endpoint and an address in eu" in fleet.status()
    fleet.ingress("rival/web", clusters=["eu"])
    for _ in range(120):
        assert fleet.clusters_in_dns() == {"eu"}
        fleet.wait(5)
    assert fleet.answers == ["shop", "rival"]


def test_a_cluster_in_which_the_owner_is_down_does_not_delay_the_move():
    fleet = serving()
    fleet.ingress("rival/web", clusters=["us"])
    fleet.ingress("shop/web", "rival", ["eu"], healthy=0)
    fleet.ingress("shop/web", "rival", ["us"])
    assert fleet.answers == ["shop", "rival"]


@pytest.mark.parametrize("remedy", ["repeat", "clear"])
def test_the_move_waits_for_an_override_of_the_old_service(remedy):
    fleet = serving(defaultRouting=_FAILOVER)
    fleet.force_down("shop/web")
    fleet.ingress("rival/web")
    fleet.ingress("shop/web", "rival")
    fleet.finish_ramps()
    assert (fleet.answers, fleet.clusters_in_dns()) == (["shop"], {"us"})
    assert "`gtm override clear eu --service shop/web`" in fleet.status()
    if remedy == "repeat":
        fleet.force_down("rival/web")
    else:
        fleet.put({keys.override("shop-web"): None})
        fleet.finish_ramps()
    assert fleet.answers == ["shop", "rival"]
    assert fleet.clusters_in_dns() == {"us" if remedy == "repeat" else "eu"}


def test_the_move_waits_for_a_manual_failback():
    fleet = serving(defaultRouting=_FAILOVER | {"failback": "manual"})
    fleet.ingress("shop/web", clusters=["eu"], healthy=0)
    fleet.ingress("shop/web", "rival")
    fleet.ingress("rival/web")
    fleet.finish_ramps()
    assert (fleet.answers, fleet.clusters_in_dns()) == (["shop"], {"us"})
    assert "it moves when eu is fully back in rotation for shop/web" in fleet.status()
    fleet.apply(zone(defaultRouting=_FAILOVER))
    fleet.finish_ramps()
    assert (fleet.answers, fleet.clusters_in_dns()) == (["shop", "rival"], {"eu"})


def test_namespaces_that_name_each_other_do_not_pass_the_host_around():
    fleet = serving()
    fleet.ingress("rival/web")
    fleet.ingress("shop/web", "rival")
    fleet.ingress("rival/web", "shop")
    assert fleet.answers == ["shop", "rival"]
    fleet.ingress("shop/web")
    assert fleet.answers == ["shop", "rival", "shop"]


@pytest.mark.parametrize("synced", [False, True])
@pytest.mark.parametrize("hosts", [(), (HOST,)])
def test_a_global_service_names_the_successor_for_all_its_clusters(hosts, synced):
    old, new = (listing(name, *hosts, synced=synced) for name in ("shop/web", "rival/web"))
    fleet = serving(old)
    fleet.ingress("rival/web")
    fleet.apply(new)
    assert fleet.answers == ["shop"]
    fleet.apply(old := annotated(old, **{SUCCESSOR: "rival"}))
    assert fleet.answers == ["shop", "rival"]
    findings = hosts_claimed_twice(build_document_set([old, new]))
    assert all(finding.severity is Severity.INFO for finding in findings), "both can be applied"
    fleet.put({keys.document(old.key): None})
    fleet.prune("shop/web")
    assert fleet.answers == ["shop", "rival"]


def test_a_synced_global_service_waits_until_all_its_copies_name_the_successor():
    service = listing("shop/web", HOST, synced=True)
    fleet = serving(service)
    fleet.ingress("rival/web")
    for digest_in_us, answers in (("old", ["shop"]), ("new", ["shop", "rival"])):
        copies = json.dumps({"eu": {"digest": "new"}, "us": {"digest": digest_in_us}})
        fleet.apply(annotated(service, **{SUCCESSOR: "rival", COPIES: copies}))
        assert fleet.answers == answers


@pytest.mark.parametrize(("synced", "answers"), [(False, ["shop"]), (True, ["shop", "rival"])])
def test_an_ingress_can_give_away_a_listed_host_only_if_the_listing_is_synced(synced, answers):
    fleet = serving(listing("shop/web", HOST, synced=synced))
    fleet.ingress("rival/web")
    fleet.ingress("shop/web", "rival")
    assert fleet.answers == answers


def test_an_administrators_listing_takes_the_host_before_it_passes_the_host_on():
    fleet = serving()
    fleet.ingress("rival/web")
    fleet.ingress("third/web")
    fleet.apply(annotated(listing("rival/web", HOST), **{SUCCESSOR: "third"}))
    assert fleet.answers == ["shop", "rival", "third"]


@pytest.mark.parametrize(
    ("successor", "is_valid"),
    [("rival", True), (" rival\n", True), ("", True), ("rival/web", False), ("Rival", False), ("a,b", False)],
)
def test_a_successor_that_names_no_namespace_gets_a_warning(successor, is_valid):
    service = annotated(listing("shop/web", HOST), **{SUCCESSOR: successor})
    findings = [finding for finding in analyze([service]) if SUCCESSOR in finding.message]
    assert [finding.severity for finding in findings] == ([] if is_valid else [Severity.WARNING])
