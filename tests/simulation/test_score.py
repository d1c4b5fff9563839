# SPDX-License-Identifier: Apache-2.0
"""The scores match losses that can be worked out on paper, and saved runs resume and compare."""

from dataclasses import replace

import pytest

from tests.simulation.__main__ import parse_options, run_many
from tests.simulation.run import simulate
from tests.simulation.scenario import Incident, Scenario, Site
from tests.simulation.score import Loss, load_results, save_results, score, score_gtm

FAILOVER = Scenario((Site("c1", "eu"), Site("c2", "us")), strategy="failover", order=("c1", "c2"))


def losses(incident, **settings):
    return score(simulate(replace(FAILOVER, incidents=(incident,), **settings))).losses


def test_a_dead_primary_costs_three_checks_and_half_a_ttl():
    loss = losses(Incident("dead", 10, 90, "c1"), mode="standalone", public_share=1.0, ttl_s=(5, 10))
    assert (loss["frozen"].failed, loss["rival"].failed, loss["ideal"].failed) == (90, 14.5, 0)
    assert 10 < loss["gtm"].failed < 25


@pytest.mark.parametrize(
    ("incident", "frozen", "rival"),
    [
        # Two gateways each eject twice, after five errors, at 40 requests/s.
        (Incident("5xx", 10, 60, "c1"), Loss(60, 0), Loss(0.5, 0)),
        (Incident("5xx", 10, 60, "c1", fraction=0.1), Loss(6, 0), Loss(6, 0)),
        (Incident("hang", 10, 40, "c1"), Loss(40, 0), Loss(15.25, 0)),
        (Incident("fast-4xx", 10, 20, "c1", status=401), Loss(20, 0), Loss(20, 0)),
        (Incident("slow", 10, 20, "c1"), Loss(0, 20), Loss(0, 20)),
    ],
)
def test_the_rival_ejects_after_consecutive_errors_or_timeouts(incident, frozen, rival):
    loss = losses(incident, request_timeout_s=15)
    assert (loss["frozen"], loss["ideal"]) == (frozen, Loss(0, 0))
    assert (loss["rival"].failed, loss["rival"].slow) == (rival.failed, rival.slow)


def test_requests_count_as_moved_only_while_their_cluster_is_healthy():
    loss = losses(Incident("crash", 10, 40, "c1"), failback="manual")
    assert (loss["frozen"].moved, loss["gtm"].moved, loss["ideal"].moved) == (0, 300, 0)


def test_the_rival_ejects_by_success_rate_among_five_busy_clusters():
    sites = tuple(Site(f"c{number}", "eu") for number in range(5))
    loss = losses(Incident("5xx", 1, 40, "c1", 0.1), sites=sites, strategy="spray", order=(), rate=500)
    assert (loss["frozen"].failed, loss["rival"].failed) == (0.8, 0.2)


def test_long_polls_and_background_errors_are_no_loss():
    loss = losses(Incident("agent-lost", 10, 1, "c2"), long_polls=0.3, background_errors=0.005)
    assert list(loss.values()) == [Loss(0, 0)] * 4


def test_a_partly_healthy_cluster_loses_capacity():
    loss = losses(Incident("partial", 10, 40, "c1", fraction=0.75), sites=FAILOVER.sites[:1], order=("c1",))
    # The queue holds 2 s of the remaining capacity.
    assert (loss["ideal"].failed, loss["gtm"].failed) == (10, 8.5)


def test_the_rival_spills_over_from_a_partly_healthy_cluster():
    loss = losses(Incident("partial", 10, 40, "c1", fraction=0.75))
    assert (loss["frozen"].failed, loss["rival"].failed) == (8.5, 0)


def test_gtm_has_the_same_score_without_the_other_routers():
    incidents = Incident("5xx", 20, 40, "c1"), Incident("drain", 40, 10, "c2")
    scenario = replace(FAILOVER, incidents=incidents, gray_action="shift")
    assert score_gtm(simulate(scenario, gtm_only=True)).gtm == score(simulate(scenario)).gtm


def test_a_saved_run_is_resumed_and_compared(tmp_path, capsys):
    path = tmp_path / "run.json"
    common = ["--recoveries", "--gtm-only", "--seeds"]
    run_many(parse_options([*common, "0:1", "--save", str(path)]))
    results = load_results(path)
    results["0"].losses["gtm"] = Loss(0, 0)
    save_results(path, results)

    run_many(parse_options([*common, "0:2", "--save", str(path)]))
    assert list(load_results(path)) == ["0", "1"]
    assert load_results(path)["0"].gtm == Loss(0, 0)

    run_many(parse_options([*common, "0", "--compare", str(path)]))
    assert "is much worse" in capsys.readouterr().out
