# SPDX-License-Identifier: Apache-2.0
"""Guard rails, explanations and what-if: each says what the plan would do, from the plan itself."""

import msgspec
import pytest

from gtm.model._map import Map
from gtm.model.document import CapacityPart, Routing
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.override import Action, Override
from gtm.model.plan import Source
from gtm.model.report import LoadReport, ServiceLoad
from gtm.model.world import World
from gtm.routing.compute import compute_plan, replan
from gtm.routing.explain import GATEWAY_FACTOR, GATEWAY_PANIC_PERCENT, explain_service
from gtm.routing.guards.overrides import check_override
from gtm.routing.simulation.plan_diff import ShareChange, compare_plans, compare_worlds
from gtm.routing.simulation.scenarios import (
    failure_combinations,
    with_demand,
    with_drain,
    without_cluster,
    without_clusters,
)
from gtm.xds.resources.cluster.clusters import _PANIC_FAIL_OPEN
from gtm.xds.resources.cluster.endpoints import OVERPROVISIONING
from tests.support.fleet_records import CLIENTS, WEB
from tests.unit.routing.worlds import NOW, cluster_source, override, world


def intent(action: Action, cluster: str = "eu", **parts: object) -> Override:
    found = {"owner": "kim", "reason": "test", "created_at": NOW} | parts
    return Override(cluster=cluster, action=action, **found)  # type: ignore[arg-type]


def test_a_drain_that_others_can_carry_is_not_refused() -> None:
    assert check_override(world(), intent(Action.DRAIN)) == []
    assert check_override(world(healthy={"eu": 10, "us": 10}), intent(Action.DRAIN)) == []


@pytest.mark.parametrize("action", [Action.DRAIN, Action.FORCE_DOWN])
def test_taking_the_last_cluster_is_refused_with_the_forecast(action: Action) -> None:
    (refusal,) = check_override(world(healthy={"eu": 10, "us": 0}), intent(action))
    assert "shop/web" in refusal
    assert "removes the last cluster in rotation for clients:default" in refusal
    assert "forecast: " in refusal


def test_two_drains_at_once_that_leave_too_little_are_refused() -> None:
    now = world(overrides=override(Action.DRAIN, "us"))
    (refusal,) = check_override(now, intent(Action.DRAIN))
    assert "leaves 10 healthy of 30 endpoints, fewer than the 15 needed" in refusal
    assert "ap 100 %" in refusal


def test_what_does_not_exist_is_refused_by_name() -> None:
    assert "no such cluster" in check_override(world(), intent(Action.DRAIN, "xx"))[0]
    assert "no service a/b" in check_override(world(), intent(Action.DRAIN, service="a/b"))[0]
    assert "needs a weight" in check_override(world(), intent(Action.WEIGHT))[0]


def test_force_up_is_never_refused() -> None:
    assert check_override(world(healthy={"eu": 0}), intent(Action.FORCE_UP)) == []


def test_without_a_cluster_its_share_goes_to_the_next() -> None:
    now = world()
    found = compare_plans(compute_plan(now)[0], compute_plan(without_cluster(now, "eu"))[0])
    clients = [change for change in found.shares if change.source == str(CLIENTS)]
    assert clients == [
        ShareChange(service=str(WEB), source=str(CLIENTS), cluster="eu", before=100, after=0),
        ShareChange(service=str(WEB), source=str(CLIENTS), cluster="us", before=0, after=100),
    ]
    assert msgspec.json.encode(found)


def test_losing_clusters_from_a_known_plan_is_as_losing_them_from_nothing() -> None:
    now = world()
    after, new = without_clusters(now, replan(None, now), ["eu"])
    assert after == without_cluster(now, "eu")
    assert new.plan == compute_plan(after)[0]
    both, rest = without_clusters(now, replan(None, now), ["eu", "us"])
    assert rest.plan == compute_plan(both)[0]
    assert {target.cluster for target in rest.plan.services[str(WEB)].routes[0].targets} == {"ap"}


def test_what_if_names_routes_that_find_nothing_in() -> None:
    now = world(Routing(all_down="noData"), healthy={"eu": 10})
    found = compare_plans(compute_plan(now)[0], compute_plan(without_cluster(now, "eu"))[0])
    assert found.outcomes == (
        "shop/web from clients:default: no cluster is in rotation; DNS answers with no data",
    )


def test_what_if_leaves_the_given_world_alone() -> None:
    now = world()
    before = compute_plan(now)
    with_drain(now, "eu")
    assert compute_plan(now) == before
    assert compare_plans(before[0], before[0]).is_empty


def text(now: World) -> str:
    plan, _ = compute_plan(now)
    return "\n".join(
        f"{line.step} {line.subject} {line.source}: {line.text}"
        for line in explain_service(now, plan, WEB, CLIENTS)
    )


def test_an_explanation_goes_from_evidence_to_consequence() -> None:
    now = world(
        healthy={"eu": 5, "us": 10, "ap": 0},
        cluster_ledgers=Map({"us": ClusterLedger(silent=HeartbeatLoss(at=NOW - 30))}),
        overrides=override(Action.WEIGHT, "ap", weight=3, expires_at=NOW + 100),
    )
    said = text(now)
    for expected in (
        "cluster us : STALE; no heartbeat for 30 s",
        "report eu : 5 of 10 endpoints healthy",
        "override ap : weight by kim, for 100 s more (x): test",
        "eligibility eu clients:default: public: in rotation, 70 % available",
        "share eu clients:default: 70 %: eu is the first cluster in rotation in the configured order",
        "share us clients:default: 30 %: us sends no heartbeat; its last report stays in effect",
        "excluded ap clients:default: ap reports 0 of 10 endpoints healthy",
        "ttl shop/web : DNS answers may be cached for 20 s",
        "next shop/web : in 40 s, at 00:17:20 UTC",
    ):
        assert expected in said
    steps = [line.split(" ")[0] for line in said.splitlines()]
    assert steps.index("cluster") < steps.index("eligibility") < steps.index("share") < steps.index("ttl")


def test_of_a_service_that_nobody_exports_it_says_so() -> None:
    now = world(Routing())
    now = now.evolve(services=now.services.delete(WEB))
    found = explain_service(now, compute_plan(now)[0], WEB)
    assert ("report", str(WEB), "no cluster exports this service") in [
        (line.step, line.subject, line.text) for line in found
    ]


def test_an_unknown_service_has_no_explanation() -> None:
    now = world()
    assert explain_service(now, compute_plan(now)[0], "no/such") == ()


# Demand that might be


def loaded(rates: dict[str, float], **healthy: int) -> World:
    """Callers' demand by cluster; each endpoint of ten carries 10 requests/s."""
    counts = {"ap": 10, "eu": 10, "us": 10} | healthy
    base = world(Routing(), healthy=counts)
    document = base.global_services()[WEB]
    capacity = CapacityPart(requests_per_second_per_endpoint=10, target_utilisation=1)
    changed = document.model_copy(update={"spec": document.spec.model_copy(update={"capacity": capacity})})
    loads = {
        name: Map({"0": LoadReport(loads=(ServiceLoad(service=str(WEB), source=f"cluster:{name}",
                                                      requests_per_second=rate),))})
        for name, rate in rates.items()
    }  # fmt: skip
    return base.evolve(documents=base.documents.set(document.key, changed), loads=Map(loads))


def test_a_drain_names_loads_limits_and_what_is_unserved() -> None:
    now = loaded({"ap": 80, "eu": 80, "us": 80})
    found = compare_worlds(now, with_drain(now, "eu"))
    assert [(each.cluster, each.before, each.after) for each in found.totals] == [
        ("ap", 80, 120),
        ("eu", 80, 0),
        ("us", 80, 120),
    ]
    assert found.unserved == {"shop/web": 40}


def test_demand_that_might_be_replaces_what_is_reported_and_nothing_else() -> None:
    now = loaded({"ap": 10, "eu": 10, "us": 10})
    more = with_demand(now, {"shop/web": {"cluster:eu": 150}})
    found = compare_worlds(now, more)
    assert sum(each.after for each in found.totals) == 170
    assert {each.cluster: each.before for each in found.totals} == {"ap": 10, "eu": 10, "us": 10}
    assert next(each.after for each in found.totals if each.cluster == "eu") == pytest.approx(100, abs=1)
    assert sum(found.unserved.values()) < 1  # shares are whole percents
    assert with_demand(more, {"shop/web": {"cluster:eu": 10}}).loads["eu"]["whatif"].loads
    assert not compare_worlds(now, with_demand(more, {"shop/web": {"cluster:eu": 10}})).shares


def test_demand_may_be_supposed_where_none_is_reported() -> None:
    now = loaded({})
    found = compare_worlds(now, with_demand(now, {"shop/web": {"cluster:eu": 50, "clients:default": 30}}))
    assert sum(each.after for each in found.totals) == 80


def test_losses_are_singles_and_pairs() -> None:
    assert failure_combinations(["a", "b", "c"], include_singles=True, include_pairs=False) == [
        ("a",),
        ("b",),
        ("c",),
    ]
    assert failure_combinations(["a", "b", "c"], include_singles=False, include_pairs=True) == [
        ("a", "b"),
        ("a", "c"),
        ("b", "c"),
    ]
    assert failure_combinations(["a"], include_singles=True, include_pairs=True) == [("a",)]


# What binds, what comes next, what gateways do alone


def told(now: World, source: Source, step: str) -> list[str]:
    lines = explain_service(now, compute_plan(now)[0], WEB, source)
    return [f"{line.subject}: {line.text}" for line in lines if line.step == step]


def test_the_constraint_that_binds_is_named() -> None:
    eu = cluster_source("eu")
    assert told(world(Routing()), eu, "constraint") == ["eu: none: the strategy alone decides"]
    full = loaded({"eu": 150, "us": 10})
    assert "eu: eu is at its limit of 100 requests/s" in told(full, eu, "constraint")
    down = world(Routing(), overrides=override(Action.FORCE_DOWN))
    assert told(down, eu, "constraint")[0].startswith("eu: eu is forced down by kim")


def test_the_next_change_is_named_with_its_time() -> None:
    drained = world(Routing(), overrides=override(Action.DRAIN, step=0.5, every_s=10.0))
    (text,) = told(drained, cluster_source("eu"), "next")
    assert text.startswith("shop/web: in 10 s, at 00:16:50 UTC: ")
    assert "eu 100 to 50 % for cluster:eu" in text or "eu 50 to 0 % for cluster:eu" in text
    assert told(world(Routing()), cluster_source("eu"), "next") == ["shop/web: no change is scheduled"]


def test_what_gateways_do_by_themselves_is_predicted() -> None:
    split = world(Routing(strategy="weighted", weights={"eu": 60, "us": 40}))
    assert told(split, cluster_source("eu"), "gateways") == ["eu: eu 60 %, us 40 %; if all targets fail, ap"]
    assert not told(split, CLIENTS, "gateways")


def test_gateways_are_reckoned_with_what_they_are_given() -> None:
    assert GATEWAY_FACTOR == OVERPROVISIONING
    assert GATEWAY_PANIC_PERCENT == _PANIC_FAIL_OPEN
