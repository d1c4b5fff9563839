# SPDX-License-Identifier: Apache-2.0
"""Each strategy's shares and fallback order, and the result when no cluster is in rotation."""

from typing import Any, Literal

import pytest

from gtm.model.document import AllDownFallback, ClientLocalityPart, ClientMap, ClientMapSpec, Routing
from gtm.model.document_base import CoordinatesPart, LocalityPart, Metadata
from gtm.model.ledger import ClusterLedger, OutOfRotation, Withdrawal
from gtm.model.locality import Coordinates
from gtm.model.override import Action
from gtm.model.persistent_map import Map
from gtm.model.plan import Source, SourceKind
from gtm.model.report import ClusterProfile
from gtm.model.vote import Vantage
from gtm.model.world import World
from tests.support.fleet_records import CLIENTS, profile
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

DEAD = Withdrawal(at=1.0)
WEIGHTED = Routing(strategy="weighted", weights={"eu": 60, "us": 40})


@pytest.mark.parametrize(
    ("healthy", "expected"),
    [
        ({"eu": 10, "us": 10, "ap": 10}, {"eu": 100}),
        ({"eu": 8, "us": 10, "ap": 10}, {"eu": 100}),
        ({"eu": 5, "us": 10, "ap": 10}, {"eu": 70, "us": 30}),
        ({"eu": 5, "us": 1, "ap": 10}, {"eu": 70, "us": 14, "ap": 16}),
        ({"eu": 0, "us": 10, "ap": 10}, {"us": 100}),
        ({"eu": 1, "us": 1, "ap": 1}, {"eu": 34, "us": 33, "ap": 33}),
    ],
)
def test_failover_spills_to_the_next_cluster_as_health_drops(
    healthy: dict[str, int], expected: dict[str, int]
) -> None:
    assert shares(world(healthy=healthy)) == expected


def test_failover_names_its_fallbacks_in_order() -> None:
    now = world()
    assert [each.cluster for each in route(now).fallbacks] == ["us", "ap"]
    assert reasons(now) == {"eu": "ordered", "us": "fallback", "ap": "fallback"}


def test_one_healthy_endpoint_of_a_thousand_still_counts() -> None:
    assert shares(world(healthy={"eu": 1}, total=1000)) == {"eu": 100}


@pytest.mark.parametrize(
    ("healthy", "expected"),
    [
        ({"eu": 10, "us": 10, "ap": 10}, {"eu": 60, "us": 40}),
        ({"eu": 5, "us": 10, "ap": 10}, {"eu": 51, "us": 49}),
        ({"eu": 0, "us": 10, "ap": 10}, {"us": 100}),
        ({"eu": 0, "us": 0, "ap": 10}, {"ap": 100}),
    ],
)
def test_weighted_shares_follow_health_and_spill_to_the_fallback(
    healthy: dict[str, int], expected: dict[str, int]
) -> None:
    assert shares(world(WEIGHTED, healthy=healthy)) == expected


def test_a_cluster_without_a_weight_is_a_fallback() -> None:
    now = world(WEIGHTED)
    assert [each.cluster for each in route(now).fallbacks] == ["ap"]
    assert reasons(now)["eu"] == "weighted"


def test_the_heaviest_cluster_ramps_like_any_other() -> None:
    heavy = Routing(strategy="weighted", weights={"eu": 99, "us": 1})
    now = world(heavy, service_ledgers=facts(returned={"eu/public": NOW}))
    assert shares(now) == {"eu": 10, "us": 90}


def nearest(**changes: object) -> World:
    return world(Routing(), regions={"eu": "europe", "us": "america", "ap": "america"}, **changes)  # type: ignore[arg-type]


def test_nearest_prefers_the_local_cluster_then_its_region_then_name_order() -> None:
    now = nearest()
    assert shares(now, cluster_source("us")) == {"us": 100}
    assert [each.cluster for each in route(now, cluster_source("us")).fallbacks] == ["ap", "eu"]
    assert reasons(now, cluster_source("us"))["us"] == "local"
    assert shares(nearest(healthy={"eu": 5, "us": 10, "ap": 10}), cluster_source("eu")) == {
        "eu": 70,
        "ap": 30,
    }


def test_distance_outranks_an_implausible_round_trip_and_round_trip_outranks_name() -> None:
    def places(**found: Coordinates) -> Map[str, ClusterProfile]:
        return Map(
            {
                name: ClusterProfile(gateways=profile(name).gateways, coordinates=found.get(name))
                for name in ("ap", "eu", "us")
            }
        )

    measured = Map({"eu": Map({"us": Vantage(round_trip_ms=5.0), "ap": Vantage(round_trip_ms=50.0)})})
    now = world(Routing(), vantages=measured)
    assert [each.cluster for each in route(now, cluster_source("eu")).fallbacks] == ["us", "ap"]
    far = places(eu=Coordinates(50.0, 8.0), us=Coordinates(40.0, -74.0), ap=Coordinates(48.0, 2.0))
    now = world(Routing(), vantages=measured, profiles=far)
    assert [each.cluster for each in route(now, cluster_source("eu")).fallbacks] == ["ap", "us"]


def test_client_localities_have_their_own_routes() -> None:
    parts = tuple(
        ClientLocalityPart(
            name=f"near-{name}",
            locality=LocalityPart(region=name),
            coordinates=CoordinatesPart(latitude=1, longitude=1),
        )
        for name in ("eu", "us")
    )
    doc = ClientMap(metadata=Metadata(name="map"), spec=ClientMapSpec(localities=parts, default="near-eu"))
    now = world(Routing())
    now = now.evolve(documents=now.documents.set(doc.key, doc))
    for name in ("eu", "us"):
        assert shares(now, Source(SourceKind.CLIENTS, f"near-{name}")) == {name: 100}
    assert plan(now).route(CLIENTS) is None


def test_order_sets_the_fallback_order_of_the_nearest_strategy_too() -> None:
    now = world(Routing(order=("us", "eu")))
    assert shares(now, cluster_source("ap")) == {"ap": 100}
    assert [each.cluster for each in route(now, cluster_source("ap")).fallbacks] == ["us", "eu"]


def test_a_cut_link_moves_only_its_source() -> None:
    now = world(cluster_ledgers=Map({"eu": ClusterLedger(links={"us": DEAD})}))
    assert shares(now, cluster_source("us")) == {"us": 100}
    assert reasons(now, cluster_source("us"))["eu"] == "link-down"
    assert shares(now, cluster_source("ap")) == {"eu": 100}
    assert shares(now) == {"eu": 100}


def test_a_withdrawn_ingress_listener_affects_neither_clients_nor_local_callers() -> None:
    now = world(cluster_ledgers=Map({"eu": ClusterLedger(sides={"ingress": DEAD})}))
    assert shares(now) == {"eu": 100}
    assert shares(now, cluster_source("us")) == {"us": 100}
    assert shares(now, cluster_source("eu")) == {"eu": 100}


def test_a_configured_cluster_without_the_service_is_listed_as_not_exported() -> None:
    now = world(Routing(strategy="failover", order=("eu", "us")), healthy={"eu": 10, "us": 10})
    now = now.evolve(services=Map({key: found.delete("eu") for key, found in now.services.items()}))
    assert reasons(now) == {"us": "ordered", "eu": "not-exported"}


# overrides


def test_force_down_is_not_even_a_fallback() -> None:
    now = world(overrides=override(Action.FORCE_DOWN))
    assert shares(now) == {"us": 100}
    assert [each.cluster for each in route(now).excluded] == ["eu"]


def test_force_up_takes_traffic_despite_the_report() -> None:
    now = world(healthy={"eu": 0, "us": 10, "ap": 10}, overrides=override(Action.FORCE_UP))
    assert shares(now) == {"eu": 100}
    assert reasons(now)["eu"] == "forced-up"


@pytest.mark.parametrize(("after", "expected"), [(0, 90), (5, 80), (20, 50), (45, 0), (90, 0)])
def test_a_drain_goes_down_step_by_step(after: int, expected: int) -> None:
    assert shares(world(overrides=override(Action.DRAIN, created_at=NOW - after))).get("eu", 0) == expected


def test_a_drained_cluster_is_the_last_fallback_and_the_last_resort() -> None:
    gone = override(Action.DRAIN, step=1.0)
    now = world(overrides=gone)
    assert [each.cluster for each in route(now).fallbacks] == ["ap", "eu"]
    assert reasons(now)["eu"] == "drained"
    alone = world(healthy={"eu": 10, "us": 0, "ap": 0}, overrides=gone)
    assert shares(alone) == {"eu": 100}
    assert reasons(alone)["eu"] == "last-resort"


def test_an_expired_override_has_no_effect() -> None:
    assert shares(world(overrides=override(Action.FORCE_DOWN, expires_at=NOW))) == {"eu": 100}
    assert shares(world(overrides=override(Action.FORCE_DOWN, service="other/one"))) == {"eu": 100}


def test_a_weight_override_replaces_the_configured_weight() -> None:
    now = world(WEIGHTED, overrides=override(Action.WEIGHT, weight=10))
    assert shares(now) == {"us": 80, "eu": 20}
    assert reasons(now)["eu"] == "weight-override"
    only = world(WEIGHTED, overrides=override(Action.WEIGHT, weight=0))
    assert shares(only) == {"us": 100}


def test_a_weight_override_caps_the_share_in_an_unweighted_strategy() -> None:
    assert shares(world(overrides=override(Action.WEIGHT, weight=25))) == {"us": 75, "eu": 25}
    alone = world(healthy={"eu": 10}, overrides=override(Action.WEIGHT, weight=0))
    assert shares(alone) == {"eu": 100}


@pytest.mark.parametrize("strategy", ["zone", "istioLocality", "spray"])
def test_a_weight_override_caps_the_share_in_the_zone_and_spray_strategies(
    strategy: Literal["zone", "spray"],
) -> None:
    routing, regions = Routing(strategy=strategy), {"eu": "europe", "us": "america", "ap": "america"}
    caller = Source(SourceKind.CLUSTER, "eu")

    def found(weight: int, **changes: Any) -> dict[str, int]:
        bound = override(Action.WEIGHT, weight=weight)
        return shares(world(routing, regions=regions, overrides=bound, **changes), caller)

    assert found(0) == {"ap": 50, "us": 50}, "its step carries nothing, and takes nothing"
    assert found(25) == {"ap": 38, "us": 37, "eu": 25} or strategy == "spray"
    assert sum(found(60).values()) == 100
    assert found(60).get("eu", 0) <= 60
    assert found(0, healthy={"eu": 10}) == {"eu": 100}, "nobody else is there"


# nothing is in

ALL_SICK = {"ap": 0, "eu": 0, "us": 0}


def test_fail_open_uses_unhealthy_clusters_but_not_a_lost_one() -> None:
    lost = Map({"eu": ClusterLedger(lost=DEAD)})
    assert shares(world(healthy=ALL_SICK, cluster_ledgers=lost)) == {"us": 100}, "failover keeps its order"
    now = world(Routing(strategy="nearest"), healthy=ALL_SICK, cluster_ledgers=lost)
    found = route(now)
    assert shares(now) == {"ap": 50, "us": 50}
    assert found.outcome is not None
    assert found.outcome.reason.value == "fail-open"


def test_no_data_and_fallback_addresses_route_to_no_cluster_when_all_are_down() -> None:
    quiet = route(world(Routing(strategy="failover", order=("eu",), all_down="noData"), healthy=ALL_SICK))
    assert (quiet.targets, quiet.outcome and quiet.outcome.reason.value) == ((), "all-down-no-data")
    spare = Routing(all_down=AllDownFallback(addresses=("192.0.2.1",)))
    now = world(spare, healthy=ALL_SICK)
    found = route(now)
    assert (found.targets, found.outcome and found.outcome.reason.value) == ((), "all-down-fallback")
    assert plan(now).fallback_addresses == ("192.0.2.1",)


def test_fail_open_prefers_a_healthy_cluster_whose_return_is_not_yet_recorded() -> None:
    out = facts(out={"us/public": OutOfRotation(at=1.0, reason="lost")})
    assert shares(world(healthy={"ap": 0, "eu": 0, "us": 10}, service_ledgers=out)) == {"us": 100}


# panic


def test_two_failures_within_five_minutes_trigger_panic_if_too_few_endpoints_remain() -> None:
    sick = {"ap": 0, "eu": 10, "us": 1}
    spray = Routing(strategy="spray")
    assert "ap" not in shares(world(spray, healthy=sick))
    panicked = world(spray, healthy=sick, service_ledgers=facts(declined={"ap": 980.0, "us": 990.0}))
    assert shares(panicked) == {"ap": 34, "eu": 33, "us": 33}
    assert reasons(panicked) == {"ap": "panic", "eu": "sprayed", "us": "panic"}
    apart = world(spray, healthy=sick, service_ledgers=facts(declined={"ap": 600.0, "us": 990.0}))
    assert "ap" not in shares(apart)


def test_there_is_no_panic_with_enough_healthy_endpoints_or_with_no_data() -> None:
    fell = facts(declined={"ap": 900.0, "us": 990.0})
    enough = {"ap": 0, "us": 0, "eu": 10, "b": 10}
    assert "panic" not in reasons(world(Routing(), healthy=enough, service_ledgers=fell)).values()
    strict = Routing(strategy="failover", order=("eu",), all_down="noData")
    sick = {"ap": 0, "eu": 10, "us": 1}
    assert shares(world(strict, healthy=sick, service_ledgers=fell)) == {"eu": 100}


def test_a_lost_cluster_gets_no_share_in_panic_mode() -> None:
    now = world(
        Routing(strategy="spray"),
        healthy={"ap": 0, "eu": 0, "us": 0, "b": 10},
        service_ledgers=facts(declined={"ap": 980.0, "us": 990.0, "eu": 990.0}),
        cluster_ledgers=Map({"us": ClusterLedger(lost=DEAD)}),
    )
    assert shares(now).keys() == {"ap", "eu", "b"}
