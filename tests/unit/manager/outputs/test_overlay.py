# SPDX-License-Identifier: Apache-2.0
"""What a DNS node without etcd takes from its own site's agent and from lookups, and what stays frozen."""

import msgspec
import pytest
from msgspec.structs import replace

from gtm.dns.table import compile_table
from gtm.dns.zone import zone_from_document
from gtm.health.ingress_hosts import find_ingresses
from gtm.health.overlay import (
    NO_OVERLAY,
    SiteReport,
    load_balancer_hosts,
    next_checked_world,
    next_overlay,
    world_to_check,
)
from gtm.health.target_quorum import INGRESS_KEY_SUFFIX
from gtm.incidents.dns import local_answer_incident
from gtm.manager.outputs import overlay_sources
from gtm.manager.outputs.local_answers import (
    LocalCheckResults,
    _dns_answers_by_cluster,
    _load_check_results,
    _save_check_results,
    narrow_plan,
)
from gtm.manager.outputs.overlay_sources import OverlaySources
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.document import DnsZone, GlobalService
from gtm.model.errors import RecordError
from gtm.model.ids import Position, ServiceKey
from gtm.model.ledger import HostOwner, OutOfRotation, ServiceLedger
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile, LocalityHealth, Served
from gtm.model.single_active import ActiveRecord
from gtm.model.vote import AddressVote, TargetVotes, WitnessHeartbeat
from gtm.monitor.checks.resolver import HostResolution
from gtm.monitor.witness.site_reports import SentReport
from gtm.store import codec, keys
from tests.support.ingress_records import balancer, ingress_report
from tests.unit.monitor.witness.worlds import cluster, witness, world

WEB, HOST = ServiceKey("shop", "web"), "www.example.com"
EU, US, NEW, NEWER = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
FAILOVER = {"strategy": "failover", "order": ["eu", "us"]}
LOCAL = FAILOVER | {"withoutQuorum": "localChecks"}
SPRAY = {"strategy": "spray"}


def load_balancer(name, *addresses):
    return replace(balancer(f"lb.{name}.test"), addresses=addresses)


def report(name, pods=2, hosts=(HOST,), total=None):
    counts = (LocalityHealth(total=pods if total is None else total, healthy=pods),)
    return replace(ingress_report(load_balancer(name), *hosts, ready=pods > 0), localities=counts)


def zone(**spec):
    spec |= {"origin": "example.com", "ns": ["ns.test"], "soa": {"mname": "ns.test", "rname": "ops.test"}}
    return DnsZone.model_validate({"metadata": {"name": "example"}, "spec": spec})


def fleet(routing, us_pods=2, us=US, **spec):
    spec = {"ports": [{"name": "http", "port": 80}], "routing": routing} | spec
    service = GlobalService.model_validate({"metadata": WEB._asdict(), "spec": spec})
    return state_of([service], us_pods, us)


def state_of(resources, us_pods=2, us=US):
    resources = [*resources, cluster("eu"), cluster("us"), witness("dns-us", "us")]
    state = world(resources, {"eu": [load_balancer("eu", EU)], "us": [load_balancer("us", us)]})
    return state.evolve(
        services=Map({WEB: Map({"eu": report("eu"), "us": report("us", us_pods)})}),
        heartbeats=Map(dict.fromkeys(["eu", "us"], WitnessHeartbeat(instance="i", sequence=1))),
    )


def agent(name, *addresses, **service):
    profile = ClusterProfile(gateways=(load_balancer(name, *addresses),))
    return {name: SiteReport(profile=profile, services={str(WEB): report(name, **service)})}


def results_of(state, passing, *, reports=(), resolved=(), http_fails=(), previous=NO_OVERLAY, service=WEB):
    """Return a node's results if exactly the addresses in `passing` accept connections."""
    overlay = next_overlay(state, previous, reports=dict(reports), resolved=dict(resolved), passing=passing)
    gateways = {
        name: {
            each.name: AddressVote(any(address in passing for address in each.addresses), "timeout")
            for each in profile.gateways
        }
        for name, profile in world_to_check(state, overlay).profiles.items()
    }
    failures = {each + INGRESS_KEY_SUFFIX: {each: AddressVote(False, "HTTP 503")} for each in http_fails}
    votes = {str(service): TargetVotes(targets=failures)}
    return LocalCheckResults(votes=votes, gateways=gateways, connected=False, overlay=overlay)


def narrowed(state, passing, **inputs):
    return narrow_plan(next_cycle(Cycle(), state), results_of(state, passing, **inputs))


def answers(state, passing, **inputs):
    plan, _ = narrowed(state, passing, **inputs)
    service = plan.services[str(inputs.get("service", WEB))]
    return sorted(each for addresses in _dns_answers_by_cluster(plan, service).values() for each in addresses)


LOOKUP = {"resolved": {"lb.us.test": (NEW,)}}


@pytest.mark.parametrize(
    ("source", "reason"),
    [(LOOKUP, "name resolves to other addresses"), ({"reports": agent("us", NEW)}, "agent reports other")],
)
def test_the_survivor_gets_its_new_address(source, reason):
    assert answers(fleet(SPRAY), {NEW}) == [EU, US]
    assert answers(fleet(SPRAY), {NEW}, **source) == [NEW]
    lost, moved = narrowed(fleet(SPRAY), {NEW}, **source)[1]
    assert (lost.cluster, lost.addresses, lost.reason) == ("eu", (EU,), "timeout")
    assert (moved.cluster, moved.addresses, moved.added) == ("us", (US,), (NEW,))
    text = local_answer_incident("dns-us", [moved]).reaction
    assert reason in text
    assert NEW in text
    assert "health checks" not in text


def test_an_ingress_that_moves_to_another_load_balancer_is_followed():
    other = balancer(NEW)
    moved = SiteReport(
        profile=ClusterProfile(gateways=(other,)), services={str(WEB): ingress_report(other, HOST)}
    )
    state = fleet({"strategy": "failover", "order": ["us", "eu"]})
    assert answers(state, {NEW}, reports={"us": moved}) == [NEW]
    assert answers(state, {US}, reports={"us": moved}) == [US]


@pytest.mark.parametrize("is_recorded", [False, True])
def test_a_standby_that_is_scaled_up_from_zero_gets_the_clients(is_recorded):
    state = fleet(LOCAL, us_pods=0)
    if is_recorded:
        ledger = ServiceLedger(out={"us/public": OutOfRotation(at=0.0, reason="no-endpoints")})
        state = state.evolve(service_ledgers=Map({WEB: ledger}))
    assert answers(state, {US}) == [EU]
    assert answers(state, {US}, reports=agent("us", US)) == [US]
    assert answers(state, {EU, US}, reports=agent("us", US)) == [EU]
    assert answers(state, set(), reports=agent("us", US)) == [EU]


@pytest.mark.parametrize("routing", [LOCAL, SPRAY])
def test_a_cluster_that_loses_its_pods_leaves_its_own_nodes(routing):
    no_pods = agent("eu", EU, pods=0, total=2)
    assert answers(fleet(routing), {EU, US}, reports=no_pods) == [US]
    (difference,) = narrowed(fleet(routing), {EU, US}, reports=no_pods)[1]
    assert (difference.addresses, difference.reason) == ((EU,), "its agent reports 0 of 2 endpoints healthy")
    assert answers(fleet(routing), {EU}, reports=no_pods) == [EU]


@pytest.mark.parametrize("us_has_passed", [False, True])
def test_new_readiness_moves_traffic_only_to_a_cluster_that_has_passed_a_check(us_has_passed):
    state = fleet(SPRAY)
    cycle = next_cycle(Cycle(), state)
    results = results_of(state, {EU, US}, reports=agent("eu", EU, pods=1, total=2))
    if not us_has_passed:
        results = replace(results, gateways=results.gateways | {"us": {}})
    before, after = (
        plan.services[str(WEB)].client_routes()[0].weights
        for plan in (cycle.plan, narrow_plan(cycle, results)[0])
    )
    assert after.keys() == {"eu", "us"}
    assert after["us"] > before["us"] if us_has_passed else after == before


def test_a_host_with_its_own_service_follows_too():
    state = state_of([zone(servicePerHost=True, defaultRouting=LOCAL)], us_pods=0)
    service = ServiceKey("shop", "www-example-com")
    assert answers(state, {NEW}, service=service) == [EU]
    assert answers(state, {NEW}, reports=agent("us", NEW), service=service) == [NEW]


@pytest.mark.parametrize("routing", [SPRAY, FAILOVER | {"order": ["us", "eu"]}])
def test_an_address_that_does_not_pass_is_not_returned(routing):
    assert NEW not in answers(fleet(routing), {EU, US}, **LOOKUP)
    assert NEW not in answers(fleet(routing), {EU, US, NEW}, http_fails=[NEW], **LOOKUP)
    assert NEW in answers(fleet(routing), {EU, US, NEW}, **LOOKUP)


def test_a_new_address_waits_for_the_services_own_health_check():
    state = fleet(SPRAY, healthCheck={})
    results = results_of(state, {EU, NEW}, **LOOKUP)
    for targets, expected in (({}, ()), ({NEW: {NEW: AddressVote(True)}}, (NEW,))):
        votes = {str(WEB): TargetVotes(targets=targets)}
        plan, _ = narrow_plan(next_cycle(Cycle(), state), replace(results, votes=votes))
        assert (plan.services[str(WEB)].clusters["us"].addresses or ()) == expected


def test_the_checks_cover_old_and_new_addresses_and_the_reported_hosts():
    state = fleet(LOCAL, us_pods=0)
    overlay = results_of(state, set(), reports=agent("us", NEW)).overlay
    checked = world_to_check(state, overlay)
    assert load_balancer_hosts(state, overlay) == {"lb.eu.test", "lb.us.test"}
    assert checked.profiles["us"].gateways[0].addresses == (US, NEW)
    assert checked.services[WEB]["us"].exposure.ready_http_hosts
    assert NEW in find_ingresses(checked, ["us"])


def test_only_a_change_of_the_reports_overlays_the_services_again():
    state = fleet(LOCAL, us_pods=0)
    overlay = results_of(state, set(), reports=agent("us", NEW)).overlay
    first = next_checked_world(None, state, overlay)
    later = state.evolve(clock=state.clock + 1)
    reused = next_checked_world(first, later, replace(overlay)).result
    assert (reused.services is first.result.services, reused.clock) == (True, later.clock)
    for stored, other in (
        (fleet(LOCAL), overlay),
        (later, NO_OVERLAY),
        (later, replace(overlay, reports={})),
    ):
        result, expected = next_checked_world(first, stored, other).result, world_to_check(stored, other)
        assert (result.services, result.profiles) == (expected.services, expected.profiles)


def test_an_address_stays_until_its_successor_passes():
    state = fleet(SPRAY)
    previous = results_of(state, {NEW}, **LOOKUP).overlay
    assert answers(state, {NEW}, previous=previous) == [NEW]
    assert answers(state, {NEW}, previous=previous, resolved={"lb.us.test": (NEWER,)}) == [NEW]
    assert answers(state, {NEW, NEWER}, previous=previous, resolved={"lb.us.test": (NEWER,)}) == [NEWER]


def test_a_lookup_replaces_the_dead_address_of_an_agent_whose_resolver_fails():
    assert answers(fleet(SPRAY), {NEW}, reports=agent("us", US), **LOOKUP) == [NEW]


def test_a_private_view_of_a_public_name_is_ignored():
    public, private = "198.41.0.4", "10.0.0.1"
    assert answers(fleet(SPRAY, us=public), {public, private}, resolved={"lb.us.test": (private,)}) == [
        public
    ]


def test_a_restarted_agent_that_knows_no_gateway_moves_nothing():
    unresolved = SiteReport(
        profile=ClusterProfile(), services={str(WEB): replace(report("eu"), served=Served())}
    )
    assert narrowed(fleet(LOCAL), {EU, US}, reports={"eu": unresolved})[1] == ()


def test_a_hold_service_gets_only_new_addresses():
    assert answers(fleet(FAILOVER), {US, NEW}, reports=agent("eu", NEW, pods=0, total=2)) == [NEW]
    assert answers(fleet(FAILOVER, us_pods=0), {NEW}, reports=agent("us", NEW)) == [EU]


def test_a_single_active_service_stays_frozen():
    state = fleet({"singleActive": "manual"} | FAILOVER).evolve(
        active=Map({WEB: ActiveRecord(cluster="us", change_id="1")})
    )
    cycle = next_cycle(Cycle(), state)
    plan, differences = narrow_plan(cycle, results_of(state, {NEW}, reports=agent("us", NEW, pods=0)))
    assert (plan, differences) == (cycle.plan, ())


@pytest.mark.parametrize("action", [Action.DRAIN, Action.FORCE_DOWN])
def test_overrides_stay_in_effect(action):
    override = Override(cluster="us", action=action, owner="ops", reason="test", created_at=0, step=1.0)
    state = fleet(LOCAL, us_pods=0).evolve(overrides=Map({"1": override}))
    assert answers(state, {US}, reports=agent("us", US)) == [EU]


def test_names_host_owners_gateway_routes_and_the_position_stay_frozen():
    state = fleet(SPRAY).evolve(host_owners=Map({HOST: HostOwner(namespace="shop")}), position=Position(1, 7))
    services = {
        str(WEB): report("us", pods=1, hosts=(HOST, "new.example.com")),
        "rival/web": report("us", hosts=(HOST, "rival.example.com")),
    }
    reports = {"us": replace(agent("us", NEW)["us"], services=services)}
    cycle = next_cycle(Cycle(), state)
    plan, _ = narrow_plan(cycle, results_of(state, {NEW}, reports=reports))
    assert replace(plan, services={}) == replace(cycle.plan, services={})
    assert {name: service.hosts for name, service in plan.services.items()} == {str(WEB): (HOST,)}
    routes, stored = plan.services[str(WEB)].routes, cycle.plan.services[str(WEB)]
    assert routes != stored.routes
    assert routes[len(stored.client_routes()) :] == stored.routes[len(stored.client_routes()) :]
    zones = [zone_from_document(zone())]
    assert compile_table(zones, plan, None).digest != compile_table(zones, cycle.plan, None).digest


def message(sequence=1, name="us", pods=2, instance="a"):
    records = {
        keys.profile(name): ClusterProfile(gateways=(load_balancer(name, NEW),)),
        keys.service_report(name, WEB): report(name, pods),
    }
    raw = {key: msgspec.Raw(codec.encode(record)) for key, record in records.items()}
    return SentReport(instance=instance, sequence=sequence, records=raw)


def sources_without_etcd(state, saved=NO_OVERLAY):
    sources = OverlaySources("dns-us", saved, lambda: None)
    sources.update(state, set())
    return sources


def test_a_report_counts_only_while_the_node_has_no_etcd():
    state = fleet(LOCAL)
    sources = sources_without_etcd(state)
    sources.receive(state, "us", message())
    assert sources.update(state, {NEW}).heard_agents == {"us"}
    sources.clear()
    sources.receive(state, "us", message(2))
    assert sources.update(state, {NEW}) == NO_OVERLAY


def test_a_delayed_report_does_not_replace_a_later_one():
    state = fleet(LOCAL)
    sources = sources_without_etcd(state)
    for sent, pods in (
        (message(5, pods=5), 5),
        (message(4, pods=4), 5),
        (message(0, pods=1, instance="b"), 1),
    ):
        sources.receive(state, "us", sent)
        assert sources.update(state, set()).reports["us"].services[str(WEB)].healthy == pods


def test_reports_of_other_clusters_and_invalid_ones_are_rejected():
    state = fleet(LOCAL)
    sources = sources_without_etcd(state)
    with pytest.raises(PermissionError, match="not at the site"):
        sources.receive(state, "eu", message(name="eu"))
    with pytest.raises(PermissionError, match="only its own"):
        sources.receive(state, "us", message(name="eu"))
    with pytest.raises(RecordError):
        sources.receive(state, "us", replace(message(), records={keys.profile("us"): msgspec.Raw(b"[]")}))
    assert sources.update(state, {NEW}) == NO_OVERLAY


def test_the_last_report_of_a_silent_agent_stays_in_effect_and_shows_its_age(monkeypatch):
    state = fleet(LOCAL, us_pods=0)
    sources = sources_without_etcd(state)
    sources.receive(state, "us", message())
    monkeypatch.setattr(overlay_sources, "SILENT_AFTER_S", -1.0)
    overlay = sources.update(state, {NEW})
    assert overlay.heard_agents == set()
    assert answers(state, {NEW}, reports=overlay.reports) == [NEW]
    assert "has been silent since" in narrowed(state, {NEW}, reports=overlay.reports)[1][1].reason


@pytest.mark.parametrize("failure", [HostResolution(), HostResolution((), "name resolution timed out")])
def test_a_failed_lookup_keeps_the_last_addresses(failure):
    state = fleet(SPRAY)
    sources = sources_without_etcd(state)
    sources._on_resolution("lb.us.test", HostResolution((NEW,)))
    sources._on_resolution("lb.us.test", failure)
    assert sources.update(state, {NEW}).gateways["us"][0].addresses == (NEW,)


def test_a_restarted_node_keeps_its_overlay_unless_etcd_has_moved_on(tmp_path):
    state = fleet(LOCAL)
    _save_check_results(tmp_path / "file", results_of(state, {NEW}, reports=agent("us", NEW)))
    saved = _load_check_results(tmp_path / "file").overlay
    overlay = sources_without_etcd(state, saved).update(state, set())
    assert (overlay.gateways, overlay.heard_agents) == (saved.gateways, set())
    later = state.evolve(position=Position(state.position.epoch, state.position.revision + 1))
    assert sources_without_etcd(later, saved).update(later, set()) == NO_OVERLAY
