# SPDX-License-Identifier: Apache-2.0
"""The rules that decide which namespace may claim and keep a host."""

import pytest

from gtm.model.hosts.host_services import host_service_name
from gtm.model.hosts.ownership import (
    RELEASE_AFTER_S,
    Claim,
    claims_of,
    covering_wildcard,
    is_observed,
    is_synced,
    next_owner,
    valid_claims,
)
from gtm.model.hosts.zones import ZoneIndex
from gtm.model.ids import ServiceKey
from gtm.model.ledger import HostOwner
from gtm.model.world import World
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import cluster_document
from tests.support.host_owners import HOST, listing, publication, report, zone

NOW = 10_000.0
RFC2136 = {"server": "192.0.2.53:53", "tsig": {"name": "gtm", "secretFile": "/etc/gtm/dns.key"}}
WITH_STATIC_RECORDS = {"staticRecords": True, "dnsEndpoint": None, "rfc2136": RFC2136}


def state(*documents, owners=None):
    world = restore_world(World(clock=NOW), {keys.document(each.key): each for each in documents})
    return world.evolve(host_owners=world.host_owners.update(owners or {}))


def renamed(document, name):
    return document.model_copy(update={"metadata": document.metadata.model_copy(update={"name": name})})


def claim(namespace, *, by_administrator=False):
    return Claim(False, 0, ServiceKey(namespace, "web"), by_administrator, ())


def owner_of(world, *claims, **options):
    return next_owner(world, ZoneIndex(world), HOST, claims, **options)


@pytest.mark.parametrize(
    ("released_s_ago", "may_expire", "namespace"),
    [(RELEASE_AFTER_S - 1, True, "shop"), (RELEASE_AFTER_S, True, "rival"), (RELEASE_AFTER_S, False, "shop")],
)
def test_a_released_host_changes_hands_only_after_the_full_delay(released_s_ago, may_expire, namespace):
    world = state(zone(), owners={HOST: HostOwner(namespace="shop", released_at=NOW - released_s_ago)})
    assert (
        owner_of(world, claim("rival"), **({} if may_expire else {"may_expire": False})).namespace
        == namespace
    )


def test_a_release_time_in_the_future_is_moved_to_the_present():
    world = state(zone(), owners={HOST: HostOwner(namespace="shop", released_at=NOW + 500)})
    assert owner_of(world).released_at == NOW


@pytest.mark.parametrize(
    ("zones", "namespace"),
    [([], "shop"), ([zone(namespaces=["shop", "rival"])], "shop"), ([zone(namespaces=["rival"])], "rival")],
)
def test_an_owner_loses_its_host_at_once_only_if_the_zone_excludes_it(zones, namespace):
    world = state(*zones, owners={HOST: HostOwner(namespace="shop")})
    assert owner_of(world, claim("rival")).namespace == namespace


@pytest.mark.parametrize(
    ("new_claim", "namespace"),
    [(claim("shop"), "shop"), (claim("rival"), None), (claim("rival", by_administrator=True), "rival")],
)
def test_only_its_owner_or_an_administrator_may_claim_a_host_below_a_wildcard(new_claim, namespace):
    owner = owner_of(state(zone(), owners={"*.example.com": HostOwner(namespace="shop")}), new_claim)
    assert (owner and owner.namespace) == namespace


@pytest.mark.parametrize(
    ("host", "owned", "wildcard"),
    [
        ("a.b.example.com", ["*.example.com"], "*.example.com"),
        ("a.b.example.com", ["*.example.com", "*.b.example.com"], "*.b.example.com"),
        ("a.b.example.com", ["*.example.com", "b.example.com"], None),
        ("*.example.com", ["*.example.com"], None),
        ("a.example.com", ["*.com"], None),
        ("example.com", ["*.com"], None),
    ],
)
def test_a_wildcard_covers_no_host_below_an_owned_name_or_in_another_zone(host, owned, wildcard):
    world = state(zone(), owners=dict.fromkeys(owned, HostOwner(namespace="shop")))
    assert covering_wildcard(world, ZoneIndex(world), host) == wildcard


@pytest.mark.parametrize(
    ("mode", "by_default", "expected"),
    [("observe", False, True), (None, False, False), (None, True, True), ("serve", True, False)],
)
def test_a_services_own_mode_overrides_the_default(mode, by_default, expected):
    world = state(listing("shop/web", HOST, mode=mode)).evolve(observes_by_default=by_default)
    assert is_observed(world, ServiceKey("shop", "web")) is expected


@pytest.mark.parametrize(
    ("documents", "expected"),
    [
        ([publication()], ((), False, False)),
        ([publication(), zone(clusterHosts=False)], ((), False, False)),
        ([publication(**WITH_STATIC_RECORDS), zone(namespaces=["shop"])], (("shop",), True, True)),
        (
            [publication(namespaces=["rival"], clusterHosts=False), zone(namespaces=["shop"])],
            (("rival",), False, False),
        ),
    ],
)
def test_a_publication_takes_the_rules_that_it_omits_from_its_zone(documents, expected):
    rules = ZoneIndex(state(*documents)).containing(HOST)[-1]
    assert (rules.namespaces, rules.cluster_hosts, rules.static_zone is not None) == expected


def test_only_the_most_specific_zone_decides_on_a_host():
    child = renamed(zone(origin=HOST), "child")
    assert [rules.origin for rules in ZoneIndex(state(zone(), child)).containing(f"www.{HOST}")] == [HOST]


def test_indexes_are_equal_only_if_their_rules_are():
    assert ZoneIndex(state(zone())) == ZoneIndex(state(zone()))
    assert ZoneIndex(state(zone())) != ZoneIndex(state(zone(namespaces=["shop"])))
    assert ZoneIndex(state(zone())) != object()


def test_a_hosts_service_name_is_hashed_only_if_it_exceeds_a_label():
    assert host_service_name("a" * 59 + ".com") == "a" * 59 + "-com"
    assert host_service_name("a" * 60 + ".com").rpartition("-")[0] == "a" * 50


@pytest.mark.parametrize(("namespace", "applies"), [("shop", True), ("rival", False)])
def test_a_zones_default_routing_applies_only_to_the_namespaces_that_it_allows(namespace, applies):
    zones = ZoneIndex(state(zone(namespaces=["shop"], defaultRouting={"strategy": "spray"})))
    assert (zones.default_routing(namespace, [HOST]) is not None) is applies


@pytest.mark.parametrize("documents", [[], [listing("shop/web", HOST)]], ids=["discovered", "listed"])
def test_a_claim_without_a_creation_revision_is_older_than_any_other(documents):
    key = ServiceKey("shop", "web")
    world = state(cluster_document("eu", "eu"), *documents)
    world = restore_world(world, {keys.service_report("eu", key): report("shop", HOST)})
    assert claims_of(world.evolve(created=World().created), key)[HOST].age == 0


@pytest.mark.parametrize("newer", [0, 1])
def test_the_older_of_two_zones_with_one_origin_decides(newer):
    zones = [zone(), renamed(zone(), "second")]
    world = state(*zones).evolve(created=World().created.set(zones[newer].key, 1))
    assert [rules.resource for rules in ZoneIndex(world).containing(HOST)] == [zones[1 - newer]]


@pytest.mark.parametrize(
    ("in_zone", "in_publication", "is_valid"),
    [("shop", "rival", True), ("rival", "shop", True), ("rival", "rival", False)],
)
def test_a_claim_is_valid_if_the_zone_or_a_publication_admits_it(in_zone, in_publication, is_valid):
    world = state(zone(namespaces=[in_zone]), publication(namespaces=[in_publication]))
    assert bool(valid_claims(world, ZoneIndex(world), HOST, [claim("shop")])) is is_valid


def test_the_annotation_that_earlier_releases_stored_marks_a_service_as_synced():
    service = listing("shop/web", HOST)
    metadata = service.metadata.model_copy(update={"annotations": {"gtm.internal/source": "eu"}})
    assert not is_synced(service)
    assert is_synced(service.model_copy(update={"metadata": metadata}))


@pytest.mark.parametrize(("in_zone", "in_publication"), [("shop", "rival"), ("rival", "shop")])
def test_an_owner_keeps_its_host_while_the_zone_or_a_publication_allows_it(in_zone, in_publication):
    documents = zone(namespaces=[in_zone]), publication(namespaces=[in_publication])
    world = state(*documents, owners={HOST: HostOwner(namespace="shop")})
    assert owner_of(world, claim("rival")).namespace == "shop"


def test_an_observed_service_has_no_valid_claim():
    world = state(zone(), listing("shop/web", HOST, mode="observe"))
    assert valid_claims(world, ZoneIndex(world), HOST, [claim("shop"), claim("rival")]) == [claim("rival")]


def test_a_publications_default_routing_applies_if_its_zone_has_none():
    zones = ZoneIndex(state(zone(), publication(defaultRouting={"strategy": "spray"})))
    assert zones.default_routing("shop", [HOST]).strategy == "spray"
