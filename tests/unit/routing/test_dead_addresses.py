# SPDX-License-Identifier: Apache-2.0
"""A new service gets no address that is dead for all others, while it awaits its own votes."""

from gtm.model.ids import ServiceKey
from gtm.routing.compute import compute_plan, replan
from gtm.routing.inputs.fleet import fleet_inputs_of
from tests.support.operations import lines_run
from tests.support.targets import FRA1, FRA2, NYC, TARGETS, WEB, answers, fleet, results, service, voted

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
    for votes in (WITHOUT_FRA, results(NYC), results(), WITHOUT_FRA):
        world = voted(world, votes)
        result = replan(result.plan_cache, world)
        assert result.plan.services == compute_plan(world)[0].services


def test_one_more_failure_costs_the_same_in_a_fleet_of_any_size():
    def cost(count):
        before = fleet(service(), *(service(name=f"app{number}") for number in range(count)))
        for number in range(count):
            before = voted(before, WITHOUT_FRA, key=ServiceKey("shop", f"app{number}"))
        before = voted(before, results())
        previous, after = fleet_inputs_of(before), voted(before, WITHOUT_FRA)
        after = before.evolve(target_votes=before.target_votes.set(WEB, after.target_votes[WEB]))
        return lines_run(lambda: previous.destination_counts.updated(before, after))

    assert cost(5) == cost(1)
