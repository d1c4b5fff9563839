# SPDX-License-Identifier: Apache-2.0
"""Which differences between two `gtm up` nodes become incidents, and when."""

import json
from itertools import pairwise

from msgspec.structs import replace

from gtm.dns.dnssec.key_use import KeyUse
from gtm.incidents.control_plane import process_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.peer_nodes import peer_incidents, peer_problems
from gtm.model.name_servers import NodeStatus
from gtm.model.override import Action, Override
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.policy.load import load_documents
from gtm.standalone.peers._monitor import PeerHistory
from gtm.standalone.peers._summary import NodeSummary, override_effects, resource_digests
from gtm.standalone.peers.link import PeerReply
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.name_server_pair import resources
from tests.support.targets import fleet

DRAIN = Override(cluster="eu", action=Action.DRAIN, owner="kim", reason="disk", created_at=0)


def summary(text=None, overrides=None, key_use=None):
    world = fleet(*load_documents(text or resources())[0])
    world = restore_world(world, {keys.override(name): each for name, each in (overrides or {}).items()})
    return NodeSummary(
        resources=resource_digests(world),
        overrides=override_effects(world),
        keys={"shop.test": key_use or KeyUse()},
    )


def incidents(own, *replies):
    """Each reply is a time and a summary, or None for no response. Return the incidents after the last."""
    history = PeerHistory("192.0.2.54:5379")
    for now_s, value in replies:
        history.record(own, PeerReply("192.0.2.54:5379", "ns2", value, "" if value else "is down"), now_s)
    return [incident.summary for incident in peer_incidents([history.status])]


def lasting(own, peer):
    return incidents(own, (0, peer), (60, peer))


def uses(published, signs_keys, signs_data):
    sets = {"published": published, "signs_keys": signs_keys, "signs_data": signs_data}
    return summary(key_use=KeyUse(**{name: frozenset(letters) for name, letters in sets.items()}))


def test_a_lasting_difference_names_the_resources_until_it_is_repaired():
    own, other = summary(), summary(resources(us="127.0.38.9", services=["www"]))
    assert lasting(own, other) == [
        "peer ns2 lacks GlobalService/shop/api; it has another version of GlobalService/shop/www"
    ]
    assert incidents(own, (0, other), (60, other), (61, None)) == lasting(own, other)
    assert incidents(own, (0, other), (60, other), (63, own)) == []


def test_short_differences_do_not_add_up():
    own, other = summary(), summary(resources(services=["www"]))
    assert incidents(own, (0, other), (20, other), (23, own), (26, other), (46, other)) == []


def test_a_peer_is_silent_only_if_it_stays_away():
    own = summary()
    assert incidents(own, (0, None), (10, None), (13, own), (16, None)) == []
    assert incidents(own, (0, None), (16, None)) == ["peer ns2 is silent: it is down"]


def test_overrides_differ_only_in_their_effect():
    own = summary(overrides={"a": DRAIN})
    repeated = replace(DRAIN, owner="lee", created_at=7, expires_at=1e12, step=1.0)
    ignored = {"drill-1": replace(DRAIN, cluster="us"), "old": replace(DRAIN, cluster="us", expires_at=-1)}
    assert lasting(own, summary(overrides={"b": repeated, "c": DRAIN, **ignored})) == []
    assert lasting(own, summary(overrides={"a": replace(DRAIN, service="shop/www")})) == [
        "peer ns2 lacks the drain of eu; it has a drain of eu for shop/www, which this node lacks"
    ]


def test_neighbouring_stages_of_a_rollover_fit_but_other_keys_do_not():
    single_key = [("a", "a", "a"), ("ab", "ab", "a"), ("ab", "ab", "b"), ("b", "b", "b")]
    zone_key = [("ka", "k", "a"), ("kab", "k", "a"), ("kab", "k", "b"), ("kb", "k", "b")]
    problem = ["peer ns2 has other DNSSEC keys for shop.test"]
    for stages in (single_key, zone_key):
        nodes = [uses(*stage) for stage in stages]
        for behind, ahead in pairwise(nodes):
            assert incidents(behind, (0, ahead), (25, ahead)) == []
            assert incidents(ahead, (0, behind), (25, behind)) == []
        assert lasting(nodes[0], nodes[2]) == lasting(nodes[3], nodes[0]) == problem
    assert lasting(uses("a", "a", "a"), summary()) == ["peer ns2 has no DNSSEC keys for shop.test"]


def test_a_lasting_lack_of_a_key_that_the_other_node_signs_with_is_an_incident():
    old, rolled = uses("a", "a", "a"), uses("ab", "ab", "b")
    lacks = "lacks a DNSSEC key that this node signs shop.test with"
    has = "signs shop.test with a DNSSEC key that this node lacks"
    assert lasting(uses("ab", "ab", "a"), old) == [f"peer ns2 {lacks}"]
    assert lasting(old, uses("ab", "ab", "a")) == [f"peer ns2 {has}"]
    assert lasting(uses("ab", "ab", "a"), uses("ac", "ac", "a")) == [f"peer ns2 {lacks}; it {has}"]
    assert lasting(uses("ab", "ab", "a"), rolled) == []
    assert lasting(uses("kab", "k", "a"), uses("ka", "k", "a")) == []


def test_a_peers_count_of_incidents_is_unknown_while_it_does_not_respond():
    history, own = PeerHistory("192.0.2.54:5379"), summary()
    history.record(own, PeerReply("192.0.2.54:5379", "ns2", replace(own, open_incidents=2)), 0)
    assert (history.status.state, history.status.open_incidents) == ("synced", 2)
    history.record(own, PeerReply("192.0.2.54:5379", "ns2", error="is down"), 3)
    assert history.status.open_incidents is None


def test_name_servers_that_differ_in_a_manual_failback_get_the_failback_command():
    def incident(routing, *peers):
        text = resources().replace('"targets"', f'"routing": {json.dumps(routing)}, "targets"', 1)
        world = fleet(*load_documents(text)[0])
        alert = Problem("reworded", kind=AlertKind.NAME_SERVERS_DIFFER, subject="shop/www")
        facts = LocalProcessHealth(errors=[alert], nodes=[NodeStatus(name="ns1", state="self"), *peers])
        (found,) = process_incidents(world, facts)
        return f"{found.effect} {found.next_step}"

    manual, peer = {"strategy": "failover", "order": ["eu", "us"]}, NodeStatus(name="ns2", state="synced")
    with_peer, alone = (
        incident(manual | {"failback": "manual"}, peer),
        incident(manual | {"failback": "manual"}),
    )
    assert "`gtm failback shop/www` here" in with_peer
    assert "`gtm failback shop/www` on that node" in alone
    assert "writes" not in with_peer
    assert "singleActive" not in with_peer
    assert "may take writes" in incident(manual | {"singleActive": "manual"}, peer)


def problems(own, peer):
    history = PeerHistory("192.0.2.54:5379")
    history.record(own, PeerReply("192.0.2.54:5379", "ns2", peer, "" if peer else "is down"), 0)
    return [problem.message for problem in peer_problems([history.status])]


def test_a_peers_incident_is_a_problem_unless_it_is_a_warning_on_both_nodes():
    def having(**incidents):
        return NodeSummary(open_incidents=len(incidents), incidents=incidents)

    own = having(shared="warning")
    assert problems(own, own) == problems(own, having()) == []
    assert problems(own, having(other="warning")) == ["peer ns2 has the incident other"]
    assert problems(own, having(shared="critical")) == ["peer ns2 has the incident shared"]
    assert problems(own, NodeSummary(open_incidents=1)) == ["peer ns2 has the incident (unnamed)"]


def test_a_peer_is_a_problem_from_its_first_missed_reply():
    assert problems(NodeSummary(), None) == ["peer ns2 is not responding"]
