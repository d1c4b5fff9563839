# SPDX-License-Identifier: Apache-2.0
"""A single-active service outlasts a stall of the link, unless its DestinationRule sets a connect timeout."""

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster

from gtm.model.document import DestinationRule
from gtm.model.ids import ServiceKey
from gtm.model.single_active import ActiveCluster
from gtm.xds.gates.clusters import gate_service
from gtm.xds.leader.clusters import session_clusters
from gtm.xds.resource import CLUSTER
from gtm.xds.resources import names
from gtm.xds.snapshot import build_snapshot
from tests.support.gateway_world import Fleet, service_document
from tests.support.pki import cluster_trust_domain, make_pki

DB = ServiceKey("shop", "db")
EGRESS, EXIT = names.egress_cluster(DB), f"gtm-exit|{DB}"
PORTS = [
    {"name": f"p{port}", "port": port, "protocol": "TCP", "gatewayPort": 10000 + port}
    for port in (5432, 6432)
]


@pytest.fixture(scope="module")
def bundles(tmp_path_factory):
    return make_pki(tmp_path_factory.mktemp("pki"), ["eu", "us"]).bundles()


def timeout(text):
    return {"connectionPool": {"tcp": {"connectTimeout": text}}}


def envoy_clusters(bundles, policy, mode="manual"):
    service = service_document(
        str(DB), request=None, spec={"routing": {"singleActive": mode}, "ports": PORTS}
    )
    rule = {"metadata": {"namespace": "shop", "name": "db"}, "spec": {"host": "db", "trafficPolicy": policy}}
    fleet = Fleet(
        domains={name: cluster_trust_domain(name) for name in ("eu", "us")},
        bundles=bundles,
        services=(service,),
        policies=(DestinationRule.model_validate(rule),),
        exports={str(DB): ("eu", "us")},
        active={str(DB): ActiveCluster(cluster="us", change_id="1")},
    )
    clusters = build_snapshot(fleet.world(), fleet.plan(), "eu").of(CLUSTER)
    return {name: each for name, each in clusters.items() if names.service_of(name) == DB}


def timeout_s(resource):
    return Cluster.FromString(resource.body).connect_timeout.ToMilliseconds() / 1000


def gated_timeouts_s(bundles, policy, *, is_remote=True):
    gated = gate_service(DB, tuple(envoy_clusters(bundles, policy).values()), is_remote=is_remote)
    clusters = {each.name: each for each in gated.resources if each.type_url == CLUSTER}
    return timeout_s(clusters[EGRESS]), timeout_s(clusters[EXIT])


@pytest.mark.parametrize(
    ("policy", "seconds"), [({}, 12), (timeout("500ms"), 0.5), (timeout("1s"), 1), (timeout("3s"), 3)]
)
def test_only_the_default_timeout_is_raised(bundles, policy, seconds):
    assert gated_timeouts_s(bundles, policy) == (seconds, seconds)
    assert timeout_s(session_clusters(envoy_clusters(bundles, policy, "leader")[EGRESS])["us"]) == seconds


def test_the_timeout_of_one_port_does_not_shorten_that_of_another(bundles):
    policy = {"portLevelSettings": [{"port": {"number": 6432}, **timeout("3s")}]}
    assert gated_timeouts_s(bundles, policy) == (12, 12)


def test_a_dead_local_endpoint_is_detected_in_the_default_time(bundles):
    assert gated_timeouts_s(bundles, {}, is_remote=False)[1] == 1
