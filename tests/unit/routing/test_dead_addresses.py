# SPDX-License-Identifier: Apache-2.0
"""A new service gets no address that is dead for all others, while it awaits its own votes."""

from gtm.model.ids import ServiceKey
from gtm.routing.compute import compute_plan, replan
from tests.support.targets import FRA1, FRA2, NYC, TARGETS, answers, fleet, results, service, voted

NEW, API = ServiceKey("shop", "new"), ServiceKey("shop", "api")
WITHOUT_FRA = results(FRA1, FRA2)


def after_an_outage(**spec):
    return voted(fleet(service(), service(name="api"), service(name="new", **spec)), WITHOUT_FRA)


def test_a_new_service_avoids_a_dead_site_until_a_quorum_has_voted():
    world = after_an_outage()
    for sites in ("", "a", "ab"):
        assert answers(voted(world, WITHOUT_FRA, sites, NEW), NEW).keys() == {"nyc"}


def test_its_own_first_pass_brings_the_site_back_without_a_ramp():
    assert answers(voted(after_an_outage(), results(), "a", NEW), NEW).keys() == {"fra"}


def test_an_address_that_passes_for_another_service_is_not_dead():
    assert answers(voted(after_an_outage(), results(), key=API), NEW).keys() == {"fra"}


def test_other_services_never_take_its_last_address():
    world = after_an_outage(targets=TARGETS[:2], routing={"order": ["fra"], "allDown": "noData"})
    assert answers(world, NEW).keys() == {"fra"}


def test_a_cached_plan_follows_the_other_services():
    world = fleet(service(), service(name="new"))
    result = replan(None, world)
    for votes in (WITHOUT_FRA, results(NYC)):
        world = voted(world, votes)
        result = replan(result.plan_cache, world)
        assert result.plan.services == compute_plan(world)[0].services
