# SPDX-License-Identifier: Apache-2.0
"""The recovery status names a group's TCP services that a run would open without a promotion."""

import pytest

from gtm.model.document import GlobalService
from gtm.recovery.plans.readiness.sites import recovery_status
from gtm.routing.compute import compute_plan
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support import standby_fleet
from tests.support.single_active_fleet import QUEUE

QUEUE_STEP = {"switchover": {"service": "queue", "check": "db-check", "promote": "db-promote"}}


def status(protocol, steps):
    world = standby_fleet.fleet()
    fields = world.global_services()[QUEUE].model_dump(mode="json", exclude_unset=True)
    fields["spec"]["ports"] = [{"name": "queue", "port": 5672, "protocol": protocol}]
    queue = GlobalService.model_validate(fields)
    world = restore_world(world, {keys.document(queue.key): queue, **standby_fleet.plan(steps=steps)})
    world = standby_fleet.checked(world)
    result = recovery_status(world, compute_plan(world)[0])
    return result.plans[0], next(site for site in result.sites if site.site == "eu")


@pytest.mark.parametrize("protocol", ["TCP", "TLS"])
def test_a_second_database_without_a_step_is_a_caveat(protocol):
    plan, site = status(protocol, standby_fleet.STEPS)
    assert (plan.state, site.state) == ("ready", "ready")
    assert any("shop/queue has no hooks" in text for text in plan.warnings)
    assert any("shop/queue has no hooks" in text for text in site.reasons)


def test_an_http_service_needs_no_hooks():
    plan, site = status("HTTP", standby_fleet.STEPS)
    assert (plan.warnings, site.reasons) == ((), ())


def test_a_group_with_a_step_for_each_database_is_ready():
    scale_up, database, move = standby_fleet.STEPS
    plan, site = status("TCP", [scale_up, database, QUEUE_STEP, move])
    assert (plan.state, plan.data_age_s, plan.warnings, site.reasons) == ("ready", 2.0, (), ())
    assert plan.services == ("shop/db", "shop/queue", "shop/web")
