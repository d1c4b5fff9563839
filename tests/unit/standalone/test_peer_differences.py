# SPDX-License-Identifier: Apache-2.0
"""Which differences between two `gtm up` nodes become incidents, and when."""

from msgspec.structs import replace

from gtm.dns.dnssec._key_use import KeyUse
from gtm.incidents._peers import peer_incidents
from gtm.model.override import Action, Override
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
        assert [lasting(nodes[stage], nodes[stage + 1]) for stage in range(3)] == [[], [], []]
        assert lasting(nodes[0], nodes[2]) == lasting(nodes[3], nodes[0]) == problem
    assert lasting(uses("a", "a", "a"), summary()) == ["peer ns2 has no DNSSEC keys for shop.test"]
