# SPDX-License-Identifier: Apache-2.0
"""Analysis reports the traffic that `routing.policy.residency` does not restrict, and a write adds none."""

import pytest

from gtm.control.writes.plan_change import prepare
from gtm.model.document import GlobalService, GlobalServiceSpec, PolicyPart, Routing, ServicePortPart
from gtm.model.document_base import Metadata
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.policy.analysis.rules import analyze
from tests.support.gateway_world import policy_document, service_document
from tests.unit.policy.analysis.test_placement import cluster
from tests.unit.routing.worlds import client_map_of_regions

PUBLIC = {"hosts": ("web.example.test",)}
HEADLESS = {"headless": True}
UNMAPPED = (
    "no client locality is in de, so the rule restricts no public client, and DNS can send such clients to us"
)


def is_gap(finding):
    return finding.rule == "residency-gaps" or finding.hint.endswith("residency-gap")


def rejections(stored, *written):
    return prepare(World(documents=Map({each.key: each for each in stored})), written).failed_checks


@pytest.mark.parametrize(
    ("fields", "policy", "messages"),
    [
        (PUBLIC, {"residency": {"ch": ("eu",)}}, []),
        (PUBLIC, {"residency": {"ch": ("eu",), "eu": ("eu",)}}, []),
        (PUBLIC, {"residency": {"de": ("eu",)}}, [UNMAPPED]),
        (PUBLIC, {"residency": {"de": ("eu",)}, "forbidden_clusters": ("us-1",)}, []),
        ({}, {"residency": {"de": ("eu",)}}, []),
        (HEADLESS, {"residency": {"eu": ("eu",)}}, ["callers in eu also get the headless endpoints in us"]),
        (HEADLESS, {"residency": {"eu": ("eu",)}, "allowed_regions": ("eu",)}, []),
    ],
)
def test_traffic_that_can_leave_the_allowed_regions_is_reported(fields, policy, messages):
    ports = (ServicePortPart(name="http", port=80),)
    spec = GlobalServiceSpec(ports=ports, routing=Routing(policy=PolicyPart(**policy)), **fields)
    service = GlobalService(metadata=Metadata(name="web", namespace="shop"), spec=spec)
    fleet = [cluster("eu-1", "eu"), cluster("us-1", "us"), client_map_of_regions("ch", "us")]
    assert len(rejections(fleet, service)) == messages.count(UNMAPPED)
    findings = analyze([*fleet, service])
    assert [finding.message for finding in findings if is_gap(finding)] == messages


@pytest.mark.parametrize(
    ("canary_policy", "messages"),
    [
        ({}, ["a route to shop/canary can take the requests of clients in ch to us"]),
        ({"residency": {"eu": ["eu"]}}, []),
        ({"allowedRegions": ["eu"]}, []),
    ],
)
def test_a_route_to_a_service_with_a_wider_policy_is_reported(canary_policy, messages):
    routing = {"policy": {"residency": {"ch": ["eu"]}}}
    documents = [
        *(cluster("eu-1", "eu"), cluster("us-1", "us"), client_map_of_regions("ch", "us")),
        service_document("shop/web", ["web.example.test"], spec={"routing": routing}),
        service_document("shop/canary", spec={"routing": {"policy": canary_policy}}),
        policy_document("""
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web]
  http: [{route: [{destination: {host: web}, weight: 90}, {destination: {host: canary}, weight: 10}]}]
"""),
    ]
    assert [finding.message for finding in analyze(documents) if is_gap(finding)] == messages
    for written in documents[3:]:
        assert len(rejections([each for each in documents if each is not written], written)) == len(messages)
    assert rejections(documents, service_document("shop/other")) == []
    assert rejections([*documents, cluster("ap-1", "ap")], cluster("ap-1", "eu")) == []
