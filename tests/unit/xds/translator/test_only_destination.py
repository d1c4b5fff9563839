# SPDX-License-Identifier: Apache-2.0
"""Gateways wait longer for a service's only destination, and keep it when its link fails its checks."""

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.endpoint.v3.endpoint_pb2 import ClusterLoadAssignment

from gtm.model.reason import Reason
from gtm.model.report import LocalityHealth, ServiceReport
from gtm.xds.resource import CLUSTER, ENDPOINT
from gtm.xds.snapshot import build_snapshot
from tests.support.gateway_world import (
    Fleet,
    cluster_document,
    gateway,
    policy_document,
    route,
    service_document,
)
from tests.support.pki import cluster_trust_domain, make_pki

NAMES = ("ap", "eu", "us")
RULE = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: shop, name: web}
spec: {host: web, %s}
"""


@pytest.fixture(scope="module")
def snapshot_of(tmp_path_factory):
    bundles = make_pki(tmp_path_factory.mktemp("pki"), NAMES).bundles()

    def build(caller, exporters, protocol="HTTP", routing=None, **fields):
        fleet = Fleet(
            domains={name: cluster_trust_domain(name) for name in NAMES},
            bundles=bundles,
            gateways={name: (gateway(name, f"192.0.2.{index}"),) for index, name in enumerate(NAMES, 1)},
            services=(service_document("shop/web", protocol=protocol, spec={"routing": routing or {}}),),
            exports={"shop/web": exporters},
            **fields,
        )
        return build_snapshot(fleet.world(), fleet.plan(), caller)

    return build


def connect_timeouts(snapshot):
    clusters = [resource for name, resource in snapshot.of(CLUSTER).items() if name.startswith("shop/web")]
    return {Cluster.FromString(resource.body).connect_timeout.seconds for resource in clusters}


@pytest.mark.parametrize("protocol", ["HTTP", "GRPC", "TCP"])
def test_only_remote_callers_of_a_service_in_one_cluster_wait_longer(snapshot_of, protocol):
    assert connect_timeouts(snapshot_of("eu", ("us",), protocol)) == {12}
    assert connect_timeouts(snapshot_of("us", ("us",), protocol)) == {1}


@pytest.mark.parametrize("exporters", [("eu", "us"), ("ap", "us")])
def test_a_second_cluster_counts_even_while_it_is_unhealthy(snapshot_of, exporters):
    down = ServiceReport(localities=(LocalityHealth(total=1, healthy=0),))
    snapshot = snapshot_of("eu", exporters, reports={("shop/web", exporters[0]): down})
    assert connect_timeouts(snapshot) == {1}


@pytest.mark.parametrize(
    "policy", [{"forbiddenClusters": ["ap"]}, {"residency": {"eu-region": ["us-region"]}}]
)
def test_a_cluster_that_the_policy_rules_out_does_not_count(snapshot_of, policy):
    assert connect_timeouts(snapshot_of("eu", ("ap", "us"), routing={"policy": policy})) == {12}


def test_a_cluster_that_is_still_joining_does_not_count(snapshot_of):
    active = cluster_document("ap", cluster_trust_domain("ap"))
    joining = active.model_copy(update={"spec": active.spec.model_copy(update={"state": "joining"})})
    assert connect_timeouts(snapshot_of("eu", ("ap", "us"), policies=(joining,))) == {12}


def test_a_connect_timeout_in_a_destination_rule_stays_in_effect(snapshot_of):
    rule = policy_document(RULE % "trafficPolicy: {connectionPool: {tcp: {connectTimeout: 1s}}}")
    assert connect_timeouts(snapshot_of("eu", ("us",), policies=(rule,))) == {1}


def test_a_subset_keeps_its_only_cluster_when_the_link_to_it_fails(snapshot_of):
    without_subset = ServiceReport(localities=(LocalityHealth(subset="v2", total=0, healthy=0),))
    snapshot = snapshot_of(
        "eu",
        ("ap", "us"),
        policies=(policy_document(RULE % "subsets: [{name: v2, labels: {version: v2}}]"),),
        reports={("shop/web", "ap"): without_subset},
        routes={"shop/web": (route("eu", {"ap": 100}, excluded={"us": Reason.LINK_DOWN}),)},
    )
    peers = {
        "v2" in name: [
            group.locality.sub_zone
            for group in ClusterLoadAssignment.FromString(resource.body).endpoints
            if group.lb_endpoints
        ]
        for name, resource in snapshot.of(ENDPOINT).items()
    }
    assert peers == {False: ["@ap"], True: ["@us"]}
