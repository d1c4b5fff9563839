# SPDX-License-Identifier: Apache-2.0
"""The failovers that close because gateways obey the residency rules of their public clients."""

import pytest

from gtm.policy.closed_access.table import find_closed_access
from gtm.policy.translate.document_set import build_document_set
from tests.support.gateway_world import cluster_document, service_document
from tests.unit.routing.worlds import client_map_of_regions

REGIONS = ("ap", "eu", "us")
RULE = {"eu": ["eu", "ap"]}


def closed_by(policy, hosts=("web.example.com",), client_regions=REGIONS):
    service = service_document("shop/web", hosts, spec={"routing": {"policy": policy}})
    clusters = [cluster_document(name, f"{name}.test", name) for name in REGIONS]
    resources = build_document_set([*clusters, client_map_of_regions(*client_regions), service])
    return [closed for closed in find_closed_access(resources) if closed.cause == "residency"]


def test_a_closed_failover_names_the_regions_the_clients_and_the_fix():
    (closed,) = closed_by({"residency": RULE})
    assert closed.message.startswith("gateways in ap forward no request to us")
    assert closed.message.endswith("clients of eu")
    assert closed.fix.endswith("set residency.ap to [ap, eu]")
    assert list(map(str, closed.services)) == ["shop/web"]


@pytest.mark.parametrize(
    "policy",
    [
        {"residency": {**RULE, "ap": ["ap", "eu"]}},
        {"residency": {"eu": ["eu", "ap", "us"]}},
        {"residency": {"eu": ["eu"]}},
        {"residency": RULE, "forbiddenClusters": ["us"]},
    ],
)
def test_each_fix_ends_the_finding(policy):
    assert closed_by(policy) == []


def test_nothing_closes_if_dns_sends_no_restricted_client():
    assert closed_by({"residency": RULE}, hosts=()) == []
    assert closed_by({"residency": RULE}, client_regions=("us",)) == []
