# SPDX-License-Identifier: Apache-2.0
"""The server's verdict on each cluster's health."""

import pytest
from msgspec.structs import replace

from gtm.control.views.cluster_health import with_health
from gtm.control.views.fleet import cluster_views
from gtm.control.views.traffic import ServiceSummary
from gtm.model.document import Routing
from gtm.model.override import Action, Override
from gtm.model.persistent_map import Map
from gtm.routing.compute import compute_plan
from tests.support import single_active_fleet, targets
from tests.unit.routing.worlds import world


def health(state, services=()):
    plan = compute_plan(state)[0]
    rows = with_health(cluster_views(state, plan), state, plan, services)
    return {row.name: row.health for row in rows}


def labels(state, services=()):
    return {name: each.label for name, each in health(state, services).items()}


def override(action, at, **fields):
    return Override(cluster="eu", action=action, owner="kim", reason="test", created_at=at, **fields)


def test_a_site_with_only_replicas_is_down_only_if_they_do_not_respond():
    state = single_active_fleet.failing(single_active_fleet.fleet(), "eu", "us")
    state = single_active_fleet.failing(state, "ap", reason="connect refused")
    state = state.evolve(services=state.services.delete(targets.WEB))
    assert labels(state) == {"ap": "all down", "eu": "all down", "us": "passive"}


@pytest.mark.parametrize(("age_s", "label"), [(0, "draining"), (40, "draining"), (50, "drained")])
def test_a_cluster_is_drained_only_after_the_last_step(age_s, label):
    state = world(Routing())
    drain = override(Action.DRAIN, state.clock - age_s, step=0.1, every_s=5)
    weight = override(Action.WEIGHT, state.clock - 60, weight=5)
    assert labels(state.evolve(overrides=Map({"a": weight, "b": drain})))["eu"] == label


@pytest.mark.parametrize("fields", [{"service": "shop/web"}, {"expires_at": 1.0}])
def test_an_expired_drain_or_that_of_one_service_does_not_label_the_cluster(fields):
    state = world(Routing()).evolve(overrides=Map({"a": override(Action.DRAIN, 0.0, **fields)}))
    assert labels(state)["eu"] == "healthy"


def test_a_cluster_in_which_requests_fail_is_not_healthy():
    failing = ServiceSummary(service="a/b", hosts=(), health="failing", affected=["us"], healthy=1, total=1)
    assert labels(world(Routing()), [failing]) == {"ap": "healthy", "eu": "healthy", "us": "failing"}


@pytest.mark.parametrize("age_s", [20, 60], ids=["draining", "drained"])
def test_a_drained_primary_must_stay_up_while_its_standby_is_down(age_s):
    service = targets.service(
        {"strategy": "failover", "order": ["fra", "nyc"]},
        targets=[{"cluster": "fra", "address": targets.FRA1}, {"cluster": "nyc", "address": targets.NYC}],
    )
    state = targets.fleet(service)
    drain = replace(override(Action.DRAIN, state.clock - age_s, step=0.1, every_s=5), cluster="fra")
    state = state.evolve(overrides=Map({"a": drain}))
    assert health(targets.voted(state, targets.results()))["fra"].level == "neutral"
    primary = health(targets.voted(state, targets.results(targets.NYC)))["fra"]
    assert primary.level == "warning"
    assert primary.summary.startswith("It still gets 100 % of the traffic of shop/web, so it must stay up.")
