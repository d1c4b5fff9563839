# SPDX-License-Identifier: Apache-2.0
"""With a change budget, failed clusters leave at once, and other changes move in bounded, recorded steps."""

import math
from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gtm.model.document import ChangeBudgetPart, GlobalService, Routing
from gtm.model.ledger import BudgetedShares, ServiceLedger
from gtm.model.override import Action
from gtm.model.world import World
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import apply_ledger_writes, settle_ledgers
from tests.support.effort import tries
from tests.support.fleet_records import WEB, report
from tests.unit.routing.worlds import NOW, facts, override, plan, reasons, route, shares, world

SOME = settings(max_examples=tries(15), deadline=None, suppress_health_check=[HealthCheck.too_slow])
BUDGET = ChangeBudgetPart(most="10%", every="30s")


def weighted(budget: ChangeBudgetPart | None = BUDGET, /, **weights: int) -> Routing:
    return Routing(strategy="weighted", weights=weights, change_budget=budget)


def rerouted(now: World, routing: Routing) -> World:
    (document,) = now.global_services().values()
    spec = document.spec.model_copy(update={"routing": routing})
    found = GlobalService(metadata=document.metadata, spec=spec)
    return now.evolve(documents=now.documents.set(found.key, found))


def after(now: World, seconds: float) -> World:
    """Advance plan time, and record the ledger writes that the plan proposes."""
    now = now.evolve(clock=now.clock + seconds)
    return apply_ledger_writes(now, compute_plan(now)[1])


def settled_world() -> World:
    return settle_ledgers(world(weighted(eu=90, us=10)))


def test_the_first_plan_is_recorded_without_steps() -> None:
    now = settled_world()
    assert shares(now) == {"eu": 90, "us": 10}
    assert compute_plan(now)[1] == ()
    found = now.service_ledgers[WEB].settled
    assert isinstance(found, BudgetedShares)
    assert found.shares["clients:default"] == {"eu": 9000, "us": 1000}


def test_a_change_within_the_budget_applies_in_one_step_after_the_period() -> None:
    now = rerouted(settled_world(), weighted(eu=80, us=20))
    assert shares(now) == {"eu": 90, "us": 10}
    assert plan(now).next_change_at == NOW + 30
    assert shares(now.evolve(clock=NOW + 30)) == {"eu": 80, "us": 20}
    assert shares(after(now, 30)) == {"eu": 80, "us": 20}
    assert plan(after(now, 30)).next_change_at is None


def test_a_large_change_is_made_in_steps_each_recorded_before_it_takes_effect() -> None:
    now = rerouted(settled_world(), weighted(eu=50, us=50))
    seen = [shares(now)["us"]]
    assert reasons(now)["us"] == "stepped"
    assert str(route(now).targets[0].because) == (
        "eu is moving from 90 % to 50 % in steps, limited by the change budget"
    )
    for _ in range(4):
        following = plan(now).next_change_at
        assert following is not None
        due = now.evolve(clock=following)
        assert shares(due)["us"] in (seen[-1], 50)
        now = settle_ledgers(due)
        seen.append(shares(now)["us"])
    assert seen == [10, 20, 30, 40, 50]
    assert reasons(now)["us"] == "weighted"
    assert plan(now).next_change_at is None


def test_a_failed_cluster_loses_its_share_at_once() -> None:
    now = settled_world()
    reports = now.services[WEB].set("eu", report("eu", 10, 0))
    gone = now.evolve(services=now.services.set(WEB, reports))
    assert shares(gone) == {"us": 100}
    assert shares(settle_ledgers(gone)) == {"us": 100}


def test_drains_and_force_down_bypass_the_budget() -> None:
    now = settled_world()
    drained = now.evolve(overrides=override(Action.DRAIN, "eu", created_at=NOW - 10, step=0.2, every_s=5))
    assert shares(drained)["eu"] == 36
    down = now.evolve(overrides=override(Action.FORCE_DOWN, "eu"))
    assert shares(down) == {"us": 100}


def test_removing_the_budget_applies_the_target_shares_and_clears_the_ledger() -> None:
    now = rerouted(settled_world(), weighted(None, eu=50, us=50))
    assert shares(now) == {"eu": 50, "us": 50}
    (write,) = compute_plan(now)[1]
    assert write.record is not None
    assert apply_ledger_writes(now, [write]).service_ledgers[WEB] == ServiceLedger()


def test_invalid_recorded_shares_do_not_block_convergence() -> None:
    for at in (math.nan, math.inf, 1e300, -math.inf, NOW + 1e9):
        senseless = BudgetedShares(
            at=at, shares={"clients:default": {"eu": -7, "us": 10**9, "gone": 5}, "x": {}}
        )
        now = settle_ledgers(world(weighted(eu=90, us=10), service_ledgers=facts(settled=senseless)))
        for _ in range(12):
            now = after(now, 30)
        assert shares(now) == {"eu": 90, "us": 10}


splits = st.fixed_dictionaries({name: st.integers(0, 100) for name in ("ap", "eu", "us")}).filter(
    lambda found: any(found.values())
)


@SOME
@given(splits, splits, st.integers(12, 50), st.integers(1, 20))
def test_no_step_exceeds_the_budget_and_the_shares_converge(
    first: dict[str, int], second: dict[str, int], percent: int, every: int
) -> None:
    budget = ChangeBudgetPart(most=percent / 100, every=f"{every}s")
    now = settle_ledgers(world(weighted(budget, **first)))
    goal: dict[str, Any] = shares(world(weighted(None, **second)))
    now = rerouted(now, weighted(budget, **second))
    before = shares(now)
    for _ in range(10):
        now = after(now, every)
        present = shares(now)
        moved = sum(max(0, present.get(name, 0) - before.get(name, 0)) for name in present)
        assert moved <= percent + 2  # rounding to whole percents, at both ends
        before = present
        if present == goal:
            break
    assert before == goal


def test_a_cluster_returns_to_its_earlier_share_and_not_to_a_pending_one() -> None:
    now = after(rerouted(settled_world(), weighted(eu=10, us=90)), 30)
    assert shares(now) == {"eu": 80, "us": 20}
    down = after(now.evolve(overrides=override(Action.FORCE_DOWN, "us")), 30)
    assert shares(down) == {"eu": 100}
    back = after(down.evolve(overrides=now.overrides), 1)
    for _ in range(11):
        back = after(back, 5)
    assert 20 <= shares(back)["us"] <= 40


def test_a_drain_sends_no_pending_share_to_its_cluster() -> None:
    now = after(rerouted(settled_world(), weighted(eu=10, us=90)), 30)
    drained = now.evolve(overrides=override(Action.DRAIN, "us", created_at=now.clock, step=0.1, every_s=5))
    assert shares(drained)["us"] <= 20
