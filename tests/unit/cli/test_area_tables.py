# SPDX-License-Identifier: Apache-2.0
"""Tables and explanations of a service that has only targets, with the built-in client areas."""

import io
import re

from msgspec import UNSET
from msgspec.structs import replace
from rich.console import Console

from gtm.cli.render.explanation import print_explanation
from gtm.cli.render.forecasts import show_shares, traffic_problems_of
from gtm.cli.render.services import merge_area_rows
from gtm.control.views.fleet import service_views
from gtm.model.geography.areas import AREA_NAMES
from gtm.model.impact import Impact, Moved
from gtm.policy.analysis.rules import analyze
from gtm.routing.compute import compute_plan
from gtm.routing.explain import explain_service
from gtm.routing.simulation.plan_diff import compare_plans
from tests.support.regions import CLOUD_REGIONS, area_map, client_map, regional_service, with_first_site_down
from tests.support.targets import WEB, cluster, fleet, results, voted

WORLD = fleet(regional_service(CLOUD_REGIONS), area_map())


def printed(show, value):
    output = io.StringIO()
    show(value, Console(file=output, width=1000, color_system=None))
    return output.getvalue()


def explained(world):
    return printed(print_explanation, explain_service(world, compute_plan(world)[0], WEB))


def test_an_explanation_has_one_block_for_each_split_and_names_every_area():
    headings = re.findall(r"^from clients:(.*)", explained(WORLD), re.MULTILINE)
    assert len(headings) == 4
    assert sorted(", ".join(headings).split(", ")) == sorted([*AREA_NAMES, "unlocated"])


def test_an_explanation_of_targets_uses_plain_words():
    text = explained(with_first_site_down(WORLD))
    assert "eu-central-1 has no healthy target" in text
    assert "out of rotation for" in text
    assert not re.findall(r"agent|listener|public|ingress|endpoint|ledger|\bfact|eligib|constraint", text)


def test_service_rows_are_merged_by_split_and_keep_only_shared_fallbacks():
    rows = service_views(compute_plan(WORLD)[0])
    merged = merge_area_rows(rows)
    assert len(merged) == 4
    assert next(row.fallbacks for row in merged if row.targets == {"eu-central-1": 100}) == ["(by area)"]


def test_listed_localities_keep_their_own_rows():
    rows = service_views(compute_plan(fleet(regional_service(), client_map()))[0])
    assert merge_area_rows(rows) == rows


def test_a_forecast_has_one_row_for_each_change():
    changes = compare_plans(compute_plan(WORLD)[0], compute_plan(with_first_site_down(WORLD))[0])
    assert len(printed(show_shares, changes).splitlines()) == 1 + 3 + 3  # the header, areas and unlocated


def test_an_outage_of_all_areas_is_one_problem():
    world = fleet(regional_service(CLOUD_REGIONS, {"allDown": "noData"}), area_map())
    down = voted(world, results("192.0.2.1", "192.0.2.2", "192.0.2.3", passing=()))
    changes = compare_plans(compute_plan(world)[0], compute_plan(down)[0])
    impact = Impact(moved=Moved(percent=100))
    ((_, problem),) = traffic_problems_of(changes, impact)
    assert problem.startswith("shop/web from clients:all areas and unlocated: no cluster is in rotation")
    changes = replace(changes, route_outcomes=UNSET)  # An older manager sends only the sentences.
    assert traffic_problems_of(changes, impact) == [("no target", problem)]


def test_a_capacity_without_measured_demand_is_reported():
    def warnings(*documents):
        return [finding.message for finding in analyze(documents, {}) if finding.path == "spec.capacity"]

    capacity = {"requestsPerSecondPerEndpoint": 100}
    web = regional_service(capacity=capacity)
    assert "nothing measures demand" in warnings(web)[0]
    assert "capacity has no effect" in explained(fleet(web))
    assert not warnings(
        regional_service(capacity=capacity, ports=[{"name": "http", "port": 80}]), cluster("k8s")
    )
