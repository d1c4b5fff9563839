# SPDX-License-Identifier: Apache-2.0
"""Ranking by round trip, distance, latency ring, egress price and policy, including invalid values."""

import math
from typing import Any

import pytest
from pydantic import ValidationError

from gtm.health.fleet import view_fleet
from gtm.model.document import (
    ChangeBudgetPart,
    GlobalService,
    PolicyPart,
    RegionPairPart,
    RegionTable,
    RegionTableSpec,
    Routing,
)
from gtm.model.document_base import Metadata
from gtm.model.ledger import OutOfRotation
from gtm.model.locality import Coordinates, Locality
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.report import ClusterProfile
from gtm.model.vote import Vantage
from gtm.model.world import World
from gtm.policy.costs.cost_matrix import build_cost_matrix
from gtm.policy.costs.distance import (
    FAR,
    MAX_COST_MS,
    RINGS_MS,
    RegionPairLookup,
    latency_ring_cost,
    nearest_first,
    path_cost_ms,
    traffic_sources,
)
from gtm.routing.compute import compute_plan, replan
from gtm.routing.guards.overrides import check_override
from tests.support.fleet_records import CLIENTS, WEB, profile, report
from tests.unit.routing.worlds import (
    NOW,
    cluster_source,
    facts,
    override,
    plan,
    reasons,
    route,
    shares,
    world,
)

FRANKFURT, PARIS, NEW_YORK = Coordinates(50.1, 8.7), Coordinates(48.9, 2.4), Coordinates(40.7, -74.0)


def measured(**times: float) -> Map[str, Map[str, Vantage]]:
    return Map({"eu": Map({name: Vantage(round_trip_ms=each) for name, each in times.items()})})


def places(**found: Coordinates) -> Map[str, ClusterProfile]:
    return Map(
        {
            name: ClusterProfile(gateways=profile(name).gateways, coordinates=found.get(name))
            for name in ("ap", "eu", "us")
        }
    )


def with_table(now: World, *pairs: tuple[Any, ...], worth: str = "1s") -> World:
    """Add a RegionTable. Each pair is (source, destination, round trip, price)."""
    found = tuple(
        RegionPairPart(source=a, destination=b, round_trip=t, egress_price=p) for a, b, t, p in pairs
    )
    table = RegionTable(
        metadata=Metadata(name="regions"), spec=RegionTableSpec(pairs=found, egress_worth=worth)
    )
    return now.evolve(documents=now.documents.set(table.key, table))


def from_eu(now: World) -> tuple[str, ...]:
    """Return all clusters, nearest to `eu` first."""
    found = route(now, cluster_source("eu"))
    return (*(each.cluster for each in found.targets), *(each.cluster for each in found.fallbacks))


def test_round_trips_change_the_order_only_across_latency_rings() -> None:
    assert from_eu(world(Routing(), vantages=measured(us=30.0, ap=31.0))) == ("eu", "ap", "us")
    assert from_eu(world(Routing(), vantages=measured(us=31.0, ap=30.0))) == ("eu", "ap", "us")
    assert from_eu(world(Routing(), vantages=measured(us=30.0, ap=60.0))) == ("eu", "us", "ap")


def test_a_measured_round_trip_overrides_the_region_table_which_overrides_distance() -> None:
    spots = places(eu=FRANKFURT, ap=PARIS, us=NEW_YORK)
    assert from_eu(world(Routing(), profiles=spots)) == ("eu", "ap", "us")
    told = with_table(world(Routing(), profiles=spots), ("eu", "ap", "150ms", None))
    assert from_eu(told) == ("eu", "us", "ap")
    assert from_eu(told.evolve(vantages=measured(ap=12.0))) == ("eu", "ap", "us")


def test_a_round_trip_too_short_for_the_distance_does_not_make_a_cluster_nearer() -> None:
    """A nearby proxy can respond to the probe, but requests still travel the whole distance."""
    now = world(Routing(), profiles=places(eu=FRANKFURT, us=NEW_YORK), vantages=measured(us=1.0, ap=30.0))
    assert from_eu(now) == ("eu", "ap", "us")


@pytest.mark.parametrize("senseless", [-1.0, math.nan, math.inf, -math.inf, 1e300])
def test_an_invalid_round_trip_counts_as_unknown(senseless: float) -> None:
    now = world(Routing(), vantages=measured(us=40.0, ap=senseless))
    assert from_eu(now) == ("eu", "us", "ap")
    assert latency_ring_cost(senseless) == FAR


@pytest.mark.parametrize("senseless", [math.nan, math.inf, 1e300])
def test_invalid_coordinates_give_bounded_costs(senseless: float) -> None:
    nowhere = Coordinates(senseless, senseless)
    now = world(Routing(), profiles=places(eu=FRANKFURT, ap=nowhere, us=NEW_YORK))
    assert from_eu(now)[0] == "eu"
    for origin in traffic_sources(now, view_fleet(now)):
        for view in view_fleet(now).values():
            price, tie = path_cost_ms(origin, view)
            assert 0 <= price <= MAX_COST_MS
            assert 0 <= tie <= 1


def test_the_cost_rises_with_each_latency_ring() -> None:
    prices = [latency_ring_cost(below - 0.1) for below, _ in RINGS_MS]
    assert prices == sorted(prices)
    assert prices[-1] < FAR


def test_egress_prices_change_the_order_by_their_latency_equivalent() -> None:
    near = world(Routing(), vantages=measured(us=30.0, ap=60.0))
    dear = with_table(near, ("eu", "us", None, 0.09))
    assert from_eu(dear) == ("eu", "ap", "us")
    assert from_eu(with_table(near, ("eu", "us", None, 0.09), worth="0s")) == ("eu", "us", "ap")
    assert from_eu(with_table(near, ("eu", "*", None, 0.09))) == ("eu", "us", "ap")
    assert from_eu(with_table(near, ("eu", "*", None, 0.09), ("eu", "us", None, 0.01))) == ("eu", "us", "ap")


def test_the_most_specific_region_pair_applies_and_round_trips_fall_back_to_the_reverse_pair() -> None:
    pairs = [("*", "*", "100ms", 1.0), ("a", "b", "50ms", None), ("b", "a/1", "5ms", None)]
    spec = RegionTableSpec(
        pairs=tuple(
            RegionPairPart(source=a, destination=b, round_trip=t, egress_price=p) for a, b, t, p in pairs
        )
    )
    found = RegionPairLookup(RegionTable(metadata=Metadata(name="t"), spec=spec))
    assert found.round_trip_ms(Locality("a"), Locality("b")) == 50
    assert found.round_trip_ms(Locality("a", "1"), Locality("b")) == 5
    assert found.round_trip_ms(Locality("a"), Locality("c")) == 100
    assert found.round_trip_ms(Locality("a", "1"), Locality("a", "2")) is None
    assert found.egress_ms(Locality("a"), Locality("b")) == 500
    assert found.egress_ms(Locality("a"), Locality("a")) == 0
    assert found.egress_ms(Locality(), Locality("a")) == 0


def test_a_new_round_trip_changes_one_cost_and_replans_only_if_the_order_changes() -> None:
    now = world(Routing(), vantages=measured(us=30.0, ap=60.0))
    memory = replan(None, now).plan_cache
    assert (
        replan(memory, now.evolve(vantages=measured(us=35.0, ap=60.0))).replanned_or_deleted_services
        == frozenset()
    )
    assert replan(memory, now.evolve(vantages=measured(us=60.0, ap=30.0))).replanned_or_deleted_services == {
        WEB
    }
    fleet = view_fleet(now)
    before = build_cost_matrix(traffic_sources(now, fleet), fleet)
    after = build_cost_matrix(traffic_sources(now.evolve(vantages=measured(us=95.0, ap=60.0)), fleet), fleet)
    assert (before.matrix != after.matrix).sum() == 1


# documents that make no sense are refused, with all that is wrong


@pytest.mark.parametrize(
    "spec",
    [
        {"pairs": []},
        {"pairs": [{"source": "a", "destination": "b"}]},
        {"pairs": [{"source": "a", "destination": "b", "egressPrice": -1}]},
        {"pairs": [{"source": "a", "destination": "b", "egressPrice": math.nan}]},
        {"pairs": [{"source": "a", "destination": "b", "roundTrip": "-5ms"}]},
        {"pairs": [{"source": "a", "destination": "b", "roundTrip": "nan"}]},
        {"pairs": [{"source": "a", "destination": "b", "roundTrip": "2h"}]},
        {"pairs": [{"source": "a", "destination": "b", "roundTrip": "1ms"}] * 2},
    ],
)
def test_an_invalid_region_table_is_rejected(spec: dict[str, Any]) -> None:
    with pytest.raises(ValidationError):
        RegionTableSpec.model_validate(spec)


@pytest.mark.parametrize(
    ("policy", "fault"),
    [
        ({"allowedRegions": ["eu"], "forbiddenRegions": ["eu"]}, "forbiddenRegions: eu"),
        ({"allowedClusters": ["a"], "forbiddenClusters": ["a"]}, "forbiddenClusters: a"),
        ({"residency": {"eu": []}}, "residency[eu]: is empty"),
        ({"allowedRegions": ["us"], "residency": {"eu": ["eu"]}}, "residency[eu]: none of its regions"),
    ],
)
def test_a_contradictory_policy_is_rejected(policy: dict[str, Any], fault: str) -> None:
    with pytest.raises(ValidationError, match=fault.replace("[", r"\[").replace("]", r"\]")):
        PolicyPart.model_validate(policy)


# policy


def under(policy: PolicyPart, **changes: Any) -> World:
    return world(Routing(policy=policy), **changes)


def test_a_forbidden_cluster_gets_no_traffic_even_in_an_outage_or_when_forced_up() -> None:
    eu_only = PolicyPart(allowed_regions=("eu",))
    now = under(eu_only)
    assert shares(now, cluster_source("us")) == {"eu": 100}
    assert reasons(now, cluster_source("us")) == {"eu": "nearest", "us": "forbidden", "ap": "forbidden"}
    sick = under(eu_only, healthy={"ap": 10, "eu": 0, "us": 10})
    assert shares(sick, cluster_source("us")) == {"eu": 100}
    assert reasons(sick, cluster_source("us"))["us"] == "forbidden"
    forced = under(eu_only, overrides=override(Action.FORCE_UP, "us"))
    assert shares(forced, cluster_source("us")) == {"eu": 100}


def test_a_route_has_no_target_if_the_policy_forbids_every_cluster() -> None:
    now = under(PolicyPart(allowed_regions=("mars",)))
    assert route(now, CLIENTS).targets == ()
    assert route(now, CLIENTS).outcome is not None


def test_residency_keeps_a_regions_requests_in_its_allowed_regions() -> None:
    now = under(PolicyPart(residency={"eu": ("eu", "ap")}))
    assert reasons(now, cluster_source("eu")) == {"eu": "local", "ap": "fallback", "us": "forbidden"}
    assert reasons(now, cluster_source("us"))["eu"] == "fallback"
    down = under(PolicyPart(residency={"eu": ("eu",)}), healthy={"ap": 10, "eu": 0, "us": 10})
    assert shares(down, cluster_source("eu")) == {"eu": 100}
    assert reasons(down, cluster_source("eu"))["eu"] == "fail-open"


def test_a_region_crossing_penalty_prefers_a_fallback_in_the_same_region() -> None:
    """`us` and `ap` share a region, and egress within it costs more than egress to `eu`."""
    regions = {"eu": "x", "us": "y", "ap": "y"}
    pairs = ("y", "y", None, 0.1), ("y", "x", "3ms", None)
    plain = with_table(world(Routing(), regions=regions), *pairs)
    assert route(plain, cluster_source("us")).fallbacks[0].cluster == "eu"
    penal = world(Routing(policy=PolicyPart(region_crossing="200ms")), regions=regions)
    assert route(with_table(penal, *pairs), cluster_source("us")).fallbacks[0].cluster == "ap"


# dwell times and minimum clusters


def test_a_cluster_stays_out_of_rotation_for_the_dwell_time_unless_it_is_the_last_one() -> None:
    routing = Routing(dwell="2m", strategy="failover", order=("eu", "us", "ap"))
    gone = facts(
        out={f"eu/{side}": OutOfRotation(at=NOW - 50, reason="lost") for side in ("local", "public")}
    )
    now = world(routing, service_ledgers=gone)
    assert shares(now) == {"us": 100}
    assert reasons(now)["eu"] == "dwells"
    assert plan(now).next_change_at == NOW + 70
    later = now.evolve(clock=NOW + 70)
    assert reasons(later)["eu"] == "return-unrecorded"
    alone = world(routing, healthy={"ap": 0, "eu": 10, "us": 0}, service_ledgers=gone)
    assert any("at once" in write.reason for write in compute_plan(alone)[1])


def test_an_override_that_violates_minimum_clusters_is_rejected() -> None:
    now = world(Routing(minimum_clusters=3))
    (refusal,) = check_override(now, override(Action.FORCE_DOWN, "us")["x"])
    assert "leaves 2 of 3 clusters in rotation (ap, eu), fewer than its minimumClusters 3" in refusal
    assert check_override(world(Routing(minimum_clusters=2)), override(Action.FORCE_DOWN, "us")["x"]) == []


def test_an_out_of_range_change_budget_is_rejected() -> None:
    for senseless in ({"most": 0}, {"most": 2}, {"every": "0s"}, {"most": math.nan}):
        with pytest.raises(ValidationError):
            ChangeBudgetPart.model_validate(senseless)


def test_an_unexported_service_has_no_target_and_gives_a_reason() -> None:
    now = world(Routing(), services=Map())
    assert route(now, CLIENTS).targets == ()
    assert str(route(now, CLIENTS).outcome) == "no cluster is in rotation; DNS answers with no data"


def test_reports_of_undeclared_clusters_are_ignored() -> None:
    now = world(Routing())
    other = now.evolve(services=now.services.set(WEB, now.services[WEB].set("mars", report("mars", 9, 9))))
    assert compute_plan(other)[0].digest() == compute_plan(now)[0].digest()
    assert nearest_first(traffic_sources(now, view_fleet(now))[0], {}) == ()
    assert isinstance(next(iter(now.global_services().values())), GlobalService)
