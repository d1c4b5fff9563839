# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze` names the sites that the planner gives to no located client."""

import pytest

from gtm.model.document import RegionTable
from gtm.policy.analysis.rules import analyze
from gtm.routing.compute import compute_plan
from tests.support.regions import NEARBY_REGIONS, area_map, client_map, regional_service
from tests.support.targets import WEB, cluster, fleet

AVOID_PARIS = RegionTable.model_validate(
    {
        "metadata": {"name": "default"},
        "spec": {"pairs": [{"source": "*", "destination": "eu-west-3", "roundTrip": "300ms"}]},
    }
)
LOCATED_LIST = client_map(("eu", "us"), has_coordinates=True)


def warnings(*documents):
    return [each.message for each in analyze(documents) if each.rule == "sites-without-clients"]


@pytest.mark.parametrize(
    ("sites", "documents", "unused"),
    [
        (NEARBY_REGIONS, [area_map()], None),
        (("ca-central-1", "us-east-1", "us-west-2"), [area_map()], None),
        (("eu-west-2", "uksouth", "us-east-1"), [area_map()], "uksouth"),
        (NEARBY_REGIONS, [area_map(), AVOID_PARIS], "eu-west-3"),
        (
            ("eu", "us", "ap"),
            [
                LOCATED_LIST,
                cluster("eu"),
                cluster("us", "us"),
                cluster("ap", "ap", coordinates={"latitude": 1, "longitude": 104}),
            ],
            "ap",
        ),
    ],
)
def test_a_site_is_reported_if_the_plan_gives_it_no_located_client(sites, documents, unused):
    service = regional_service(sites)
    routes = compute_plan(fleet(service, *documents))[0].services[str(WEB)].client_routes()
    used = {name for route in routes if route.source.name != "unlocated" for name in route.weights}
    assert set(sites) - used == {unused} - {None}
    expected = [f"no located client gets {unused} while the other sites are healthy"] if unused else []
    assert warnings(service, *documents) == expected


def test_a_site_that_multivalue_answers_list_is_not_reported():
    assert not warnings(regional_service(("eu-west-2", "uksouth"), dns={"multivalue": True}), area_map())
