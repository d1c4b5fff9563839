# SPDX-License-Identifier: Apache-2.0
"""Istio's locality settings, tested with the examples in Istio's documentation, and gtm's extensions."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.document import Cluster, ClusterSpec, DestinationRule, DistributePart, Routing
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.locality import Locality
from gtm.model.reason import Reason
from gtm.model.world import World
from gtm.routing.shares.istio_locality import (
    ClusterTopology,
    cluster_topology,
    distribute_weights,
    istio_priorities,
    label_level,
    locality_level,
    matches_locality,
)
from tests.unit.routing.worlds import cluster_source, plan, route, shares, world

ISTIO = "istioLocality"


def spot(text: str) -> Locality:
    region, zone, sub_zone = [*text.split("/"), "", ""][:3]
    return Locality(region, zone, sub_zone)


def distributed(*rules: tuple[str, dict[str, int]]) -> tuple[DistributePart, ...]:
    return tuple(DistributePart(source=source, to=to) for source, to in rules)


@pytest.mark.parametrize(
    ("place", "failover_to", "level"),
    [
        ("r/z/s", None, 0),
        ("r/z/other", None, 1),
        ("r/other/s", None, 2),
        ("other/z/s", None, 3),
        ("other/z/s", "other", 3),
        ("third/z/s", "other", 4),
    ],
)
def test_the_priority_level_follows_region_zone_and_subzone(
    place: str, failover_to: str | None, level: int
) -> None:
    assert locality_level(spot("r/z/s"), spot(place), failover_to) == level


def numbered(routing: Routing, source: ClusterTopology, *places: ClusterTopology) -> list[int]:
    found = istio_priorities(routing, source, {str(index): place for index, place in enumerate(places)})
    return [found[str(index)] for index in range(len(places))]


def test_locality_failover_matches_istios_documented_example() -> None:
    """The caller is in region1/zone1, region1 fails over to region2, and empty levels are skipped."""
    routing = Routing(strategy=ISTIO, locality_failover={"region1": "region2"})
    places = [
        ClusterTopology(spot(text))
        for text in ("region1/zone1", "region1/zone2", "region2/zone3", "region3/zone4")
    ]
    assert [locality_level(spot("region1/zone1"), each.locality, "region2") for each in places] == [
        0,
        2,
        3,
        4,
    ]
    assert numbered(routing, places[0], *places) == [0, 1, 2, 3]


def test_prioritised_load_balancing_matches_istios_documented_example() -> None:
    """A proxy in us-west/zone2 prefers its zone, then its region, then all other regions."""
    places = ["us-west/zone2", "us-west/zone1", "us-west/zone3", "us-east/zone1", "eu-west/zone1"]
    found = numbered(
        Routing(strategy=ISTIO),
        ClusterTopology(spot("us-west/zone2")),
        *(ClusterTopology(spot(p)) for p in places),
    )
    assert found == [0, 1, 1, 2, 2]


LABELS = ("key", "topology.istio.io/network", "topology.istio.io/cluster")
SOURCE = {"key": "k", LABELS[1]: "n1", LABELS[2]: "c1"}


@pytest.mark.parametrize(
    ("labels", "level"),
    [
        (SOURCE, 0),
        ({"key": "k", LABELS[1]: "n1", LABELS[2]: "c2"}, 1),
        ({"key": "k", LABELS[1]: "n2", LABELS[2]: "c1"}, 2),
        ({"key": "other", LABELS[1]: "n1", LABELS[2]: "c1"}, 3),
        ({}, 3),
    ],
)
def test_the_priority_level_follows_the_leading_labels_that_match(labels: dict[str, str], level: int) -> None:
    """A label counts only if all earlier labels match."""
    assert label_level(LABELS, SOURCE, labels) == level


def test_a_label_with_a_value_compares_with_that_value() -> None:
    assert label_level(("version=v1",), {"version": "v2"}, {"version": "v1"}) == 0
    assert label_level(("version=v1", "app"), {"app": "a"}, {"version": "v1", "app": "b"}) == 1
    assert label_level(("version",), {}, {}) == 0


def test_empty_priority_levels_are_skipped_when_no_cluster_matches_the_labels() -> None:
    routing = Routing(strategy=ISTIO, failover_priority=LABELS)
    places = [ClusterTopology(spot("a"), {"key": "x"}), ClusterTopology(spot("b"), {"key": "y"})]
    assert numbered(routing, ClusterTopology(spot("a"), SOURCE), *places) == [0, 0]


def test_labels_come_before_regions_where_both_are_set() -> None:
    routing = Routing(strategy=ISTIO, failover_priority=("key",), locality_failover={"a": "b"})
    places = [
        ClusterTopology(spot("a"), {"key": "x"}),
        ClusterTopology(spot("c"), SOURCE),
        ClusterTopology(spot("b"), SOURCE),
        ClusterTopology(spot("c"), {"key": "x"}),
    ]
    assert numbered(routing, ClusterTopology(spot("a"), SOURCE), *places) == [2, 1, 0, 3]


def test_a_source_without_labels_ranks_all_clusters_equally() -> None:
    routing = Routing(strategy=ISTIO, failover_priority=("key",))
    assert numbered(
        routing, ClusterTopology(spot("a")), ClusterTopology(spot("a"), SOURCE), ClusterTopology(spot("b"))
    ) == [0, 0]


def test_a_cluster_has_istios_topology_labels() -> None:
    labels = cluster_topology("eu", spot("r/z"), {"topology.istio.io/network": "shared"}).labels
    assert labels == {
        "topology.istio.io/cluster": "eu",
        "topology.istio.io/network": "shared",
        "topology.kubernetes.io/region": "r",
        "topology.kubernetes.io/zone": "z",
    }
    assert cluster_topology(None, spot(""), {}).labels == {}


@pytest.mark.parametrize(
    ("pattern", "place", "is_fitting"),
    [
        ("*", "r/z/s", True),
        ("r", "r/z/s", True),
        ("r/*", "r/z/s", True),
        ("r/z", "r/z/s", True),
        ("r/z/*", "r/z/s", True),
        ("r/z/s", "r/z/s", True),
        ("r/z/t", "r/z/s", False),
        ("r/y", "r/z/s", False),
        ("q", "r/z/s", False),
    ],
)
def test_a_locality_matches_only_the_patterns_that_cover_it(
    pattern: str, place: str, is_fitting: bool
) -> None:
    assert matches_locality(spot(place), pattern) is is_fitting


def test_distribute_matches_istios_documented_example() -> None:
    """The local zone gets 70, the next zone 20, region3 gets 10, and region2 nothing."""
    rules = distributed(
        ("region1/zone1/*", {"region1/zone1/*": 70, "region1/zone2/*": 20, "region3/zone4/*": 10})
    )
    places = {
        "dev": (spot("region1/zone1"), 1),
        "next": (spot("region1/zone2"), 1),
        "other": (spot("region2/zone3"), 1),
        "far": (spot("region3/zone4"), 1),
    }
    assert distribute_weights(rules, spot("region1/zone1"), places) == {"dev": 70, "next": 20, "far": 10}
    assert distribute_weights(rules, spot("region2/zone3"), places) is None


def test_a_percentage_for_several_clusters_is_split_by_endpoints_and_rounded_up() -> None:
    rules = distributed(("*", {"us/*": 80, "eu": 20}))
    places = {"a": (spot("us/1"), 1), "b": (spot("us/2"), 2), "c": (spot("eu"), 7)}
    assert distribute_weights(rules, spot("anywhere"), places) == {"a": 27, "b": 54, "c": 20}


def test_the_most_specific_distribute_entry_applies_to_a_cluster() -> None:
    rules = distributed(("*", {"*": 10, "us/*": 20, "us/1": 70}))
    places = {"a": (spot("us/1"), 5), "b": (spot("us/2"), 5), "c": (spot("eu"), 5)}
    assert distribute_weights(rules, spot("us"), places) == {"a": 70, "b": 20, "c": 10}


# Whole plans

REGIONS = {"eu": "europe", "eu2": "europe", "us": "america", "ap": "asia"}
FINE = dict.fromkeys(REGIONS, 10)


def planned(routing: Routing, source: str = "eu", **healthy: int) -> dict[str, int]:
    return shares(world(routing, healthy=FINE | healthy, regions=REGIONS), cluster_source(source))


def fallbacks(routing: Routing, source: str = "eu", **healthy: int) -> list[str]:
    found = route(world(routing, healthy=FINE | healthy, regions=REGIONS), cluster_source(source))
    return [each.cluster for each in found.fallbacks]


def test_a_priority_level_splits_evenly_and_spills_to_the_failover_region() -> None:
    routing = Routing(strategy=ISTIO, locality_failover={"europe": "asia"})
    assert planned(routing) == {"eu": 50, "eu2": 50}
    assert fallbacks(routing) == ["ap", "us"]
    assert planned(routing, eu=0, eu2=6) == {"ap": 58, "eu2": 42}


def test_failover_priority_labels_select_the_priority_level() -> None:
    routing = Routing(strategy=ISTIO, failover_priority=("topology.istio.io/cluster",))
    assert planned(routing) == {"eu": 100}
    assert planned(routing, eu=0) == {"ap": 34, "eu2": 33, "us": 33}


DISTRIBUTE = distributed(("europe", {"europe": 80, "asia": 20}))


def test_distribute_splits_among_the_listed_clusters_and_excludes_the_rest() -> None:
    routing = Routing(strategy=ISTIO, distribute=DISTRIBUTE)
    assert planned(routing) == {"eu": 40, "eu2": 40, "ap": 20}
    found = route(world(routing, healthy=FINE, regions=REGIONS), cluster_source("eu"))
    assert not found.fallbacks
    assert [(each.cluster, each.because.reason.value) for each in found.excluded] == [("us", "forbidden")]
    assert planned(routing, eu=0) == {"ap": 33, "eu2": 67}
    assert planned(routing, "us") == {"us": 100}


def test_distribute_fails_open_to_the_listed_clusters_when_all_are_down() -> None:
    routing = Routing(strategy=ISTIO, distribute=DISTRIBUTE)
    assert planned(routing, eu=0, eu2=0, ap=0).keys() == {"eu", "eu2", "ap"}


def test_distribute_with_failover_uses_unlisted_clusters_as_fallbacks() -> None:
    """Istio rejects this combination."""
    routing = Routing(strategy=ISTIO, distribute=DISTRIBUTE, locality_failover={"europe": "america"})
    assert planned(routing) == {"eu": 40, "eu2": 40, "ap": 20}
    assert fallbacks(routing) == ["us"]
    assert planned(routing, eu=0, eu2=0, ap=0) == {"us": 100}


# DestinationRules


def rule(
    setting: dict[str, Any], host: str = "web.shop.svc.cluster.local", name: str = "web"
) -> DestinationRule:
    return DestinationRule.model_validate(
        {
            "apiVersion": "networking.istio.io/v1beta1",
            "kind": "DestinationRule",
            "metadata": {"namespace": "shop", "name": name},
            "spec": {"host": host, "trafficPolicy": {"loadBalancer": {"localityLbSetting": setting}}},
        }
    )


def with_rules(base: World, *rules: DestinationRule) -> World:
    return base.evolve(documents=base.documents.update({each.key: each for each in rules}))


FAILOVER = {"failover": [{"from": "europe", "to": "asia"}]}


@pytest.mark.parametrize(
    "host",
    [
        "web",
        "web.shop",
        "web.shop.svc",
        "web.shop.svc.cluster.local",
        "web.shop.global",
        "*.shop.global",
        "*",
    ],
)
def test_a_rule_that_names_the_service_sets_its_locality(host: str) -> None:
    now = world(Routing(strategy=ISTIO), healthy=FINE | {"eu": 0, "eu2": 0}, regions=REGIONS)
    assert shares(now, cluster_source("eu")) == {"ap": 50, "us": 50}
    assert shares(with_rules(now, rule(FAILOVER, host)), cluster_source("eu")) == {"ap": 100}


def test_a_rule_for_another_host_or_strategy_is_ignored() -> None:
    now = world(Routing(strategy=ISTIO), healthy=FINE | {"eu": 0, "eu2": 0}, regions=REGIONS)
    assert shares(with_rules(now, rule(FAILOVER, "api.shop")), cluster_source("eu")) == {"ap": 50, "us": 50}
    other = world(Routing(strategy="spray"), healthy=FINE, regions=REGIONS)
    assert shares(with_rules(other, rule(FAILOVER)), cluster_source("eu")) == dict.fromkeys(REGIONS, 25)


def test_the_most_specific_host_wins_and_service_settings_override_all_rules() -> None:
    away = rule({"failover": [{"from": "europe", "to": "america"}]}, "*.shop.global", "wide")
    now = world(Routing(strategy=ISTIO), healthy=FINE | {"eu": 0, "eu2": 0}, regions=REGIONS)
    assert shares(with_rules(now, away, rule(FAILOVER)), cluster_source("eu")) == {"ap": 100}
    own = Routing(strategy=ISTIO, locality_failover={"europe": "america"})
    now = world(own, healthy=FINE | {"eu": 0, "eu2": 0}, regions=REGIONS)
    assert shares(with_rules(now, rule(FAILOVER)), cluster_source("eu")) == {"us": 100}


def test_a_rule_that_disables_locality_spreads_traffic_evenly() -> None:
    now = world(Routing(strategy=ISTIO), healthy=FINE, regions=REGIONS)
    found = shares(with_rules(now, rule({"enabled": False})), cluster_source("eu"))
    assert found == dict.fromkeys(REGIONS, 25)


def test_sources_with_the_same_cluster_order_can_get_different_zone_shares() -> None:
    """Neither caller exports the service. One is in the region of a, and the other in a third region."""
    regions = {"a": "one", "b": "two"}
    now = world(Routing(strategy="zone"), healthy=dict.fromkeys(regions, 10), regions=regions)
    callers = {"near": "one", "off": "three"}
    documents = {}
    for name, region in callers.items():
        document = Cluster(
            metadata=Metadata(name=name),
            spec=ClusterSpec(locality=LocalityPart(region=region), trust_domain="t", state="active"),
        )
        documents[document.key] = document
    now = now.evolve(documents=now.documents.update(documents))
    assert shares(now, cluster_source("near")) == {"a": 100}
    assert shares(now, cluster_source("off")) == {"a": 50, "b": 50}


# Whatever the settings

PATTERNS = st.sampled_from(("*", "europe", "america", "asia", "europe/*", "mars"))


@st.composite
def settings(draw: st.DrawFn) -> Routing:
    entries = draw(
        st.lists(st.tuples(PATTERNS, st.lists(PATTERNS, min_size=1, max_size=3, unique=True)), max_size=2)
    )
    rules = [(source, dict(zip(to, (100 - len(to) + 1, 1, 1), strict=False))) for source, to in entries]
    return Routing(
        strategy=ISTIO,
        distribute=distributed(*rules),
        failover_priority=tuple(draw(st.lists(st.sampled_from(LABELS), max_size=3, unique=True))),
        locality_failover=draw(
            st.sampled_from(({}, {"europe": "asia"}, {"america": "europe", "asia": "mars"}))
        ),
    )


@given(settings(), st.fixed_dictionaries(dict.fromkeys(REGIONS, st.integers(0, 10))))
def test_shares_sum_to_100_and_every_cluster_is_listed_once(
    routing: Routing, healthy: dict[str, int]
) -> None:
    now = world(routing, healthy=healthy, regions=REGIONS)
    for found in plan(now).routes:
        assert sum(target.weight for target in found.targets) in (0, 100)
        listed = [each.cluster for each in (*found.targets, *found.fallbacks, *found.excluded)]
        assert sorted(listed) == sorted(REGIONS)
        barred = {each.cluster for each in found.excluded if each.because.reason is Reason.FORBIDDEN}
        assert not barred or routing.distribute
        if any(healthy[name] for name in set(REGIONS) - barred):
            assert all(healthy[target.cluster] for target in found.targets)
