# SPDX-License-Identifier: Apache-2.0
"""A forecast gives a lost cluster no load, and is `ok` only if nothing speaks against the change."""

import io

import pytest
from rich.console import Console

from gtm.api.decoding import decode
from gtm.api.handlers.fleet import WhatIf
from gtm.cli.render.forecasts import is_survivable, show_whole_forecast
from gtm.model.document import ClusterLimitsPart
from gtm.model.ledger import ClusterLedger, HeartbeatLoss
from gtm.model.outlook import Outlook
from gtm.recovery.plans.readiness.evidence import ANY_OBSERVER, Observer
from gtm.routing.simulation.scenarios import without_cluster
from tests.support.whatif import whatif_json
from tests.unit.routing.simulation.test_impact import fleet

CALM = {"eu": 30, "us": 30, "ap": 30}
"""Each cluster's limit is 100 requests/s."""


def whatif(world, observer=ANY_OBSERVER, **change):
    return whatif_json(world, WhatIf(**change), {}, observer)


def loads(forecast):
    return {total["cluster"]: (total["before"], total["after"]) for total in forecast["totals"]}


def test_a_dead_cluster_has_no_load_and_its_drain_moves_nothing():
    world = without_cluster(fleet(CALM), "us")
    assert loads(whatif(world, drain=["eu"])) == {"ap": (30, 60), "eu": (30, 0), "us": (0, 0)}
    dead = whatif(world, drain=["us"])
    assert (dead["impact"]["moved"]["percent"], dead["shares"]) == (0, ())


def test_every_named_cluster_is_drained():
    assert loads(whatif(fleet(CALM), drain=["eu", "us"])) == {"ap": (30, 90), "eu": (30, 0), "us": (30, 0)}


@pytest.mark.parametrize(
    ("rates", "change", "summary"),
    [
        (CALM, {"drain": ["eu"]}, "enough capacity remains"),
        ({}, {"drain": ["eu"]}, "all services stay available; capacity is unknown"),
        ({"eu": 35, "us": 60, "ap": 10}, {"drain": ["eu"]}, "us would be nearly full"),
        ({"eu": 90, "us": 60, "ap": 60}, {"drain": ["eu"]}, "10 requests/s would exceed the capacity"),
        (CALM, {"drain": ["ap", "eu", "us"]}, "the drain would be rejected"),
        (CALM, {"without": ["ap", "us"], "drain": ["eu"]}, "the drain would be rejected"),
    ],
)
def test_the_cli_shows_the_verdict_in_its_last_line(rates, change, summary):
    forecast, out = whatif(fleet(rates), **change), io.StringIO()
    show_whole_forecast(decode(Outlook, forecast), Console(file=out, width=80, color_system=None))
    assert out.getvalue().splitlines()[-1] == f"Verdict: {summary}"


@pytest.mark.parametrize("limit", [{"requests_per_second": 35}, {"ingress_requests_per_second": 5}])
def test_a_limit_that_services_share_counts(limit):
    world = fleet(CALM)
    for cluster in world.clusters().values():
        spec = cluster.spec.model_copy(update={"limits": ClusterLimitsPart(**limit)})
        documents = world.documents.set(cluster.key, cluster.model_copy(update={"spec": spec}))
        world = world.evolve(documents=documents)
    verdict = whatif(world, drain=["eu"])["verdict"]
    assert verdict["result"] == "failing"
    assert verdict["summary"].endswith("would be over the limit")


def test_old_state_gives_no_answer():
    forecast = whatif(fleet(CALM), Observer(is_current=False), drain=["eu"])
    assert (forecast["verdict"]["result"], is_survivable(decode(Outlook, forecast))) == ("unknown", False)


def test_a_silent_cluster_makes_the_verdict_unknown_only_if_it_would_get_traffic():
    world = fleet(CALM)
    ledgers = world.cluster_ledgers.set("us", ClusterLedger(silent=HeartbeatLoss(at=world.clock)))
    world = world.evolve(cluster_ledgers=ledgers, heartbeats=world.heartbeats.delete("us"))
    assert whatif(world, drain=["eu"])["verdict"]["result"] == "unknown"
    assert whatif(world, drain=["us"])["verdict"]["result"] == "ok"
