# SPDX-License-Identifier: Apache-2.0
"""The metadata of redirected endpoints, which Envoy stores for every service and peer gateway."""

import pytest
from envoy.config.endpoint.v3 import endpoint_pb2

from gtm.xds.internal_hops import InternalHopInserter
from gtm.xds.resource import ENDPOINT
from gtm.xds.resources.cluster.endpoints import SOCKET_MATCH
from gtm.xds.snapshot import build_snapshot
from tests.unit.xds.resources.cluster.test_destination_rule import EGRESS, with_rule

PEERS = ["10.0.2.1:15443", "10.0.2.2:15443", "10.0.3.1:15443"]


def peer_metadata(fleet, hops):
    snapshot = hops.apply(build_snapshot(fleet.world(), fleet.plan(), "eu"))
    message = endpoint_pb2.ClusterLoadAssignment.FromString(snapshot.of(ENDPOINT)[EGRESS].body)
    return [each.metadata.filter_metadata for group in message.endpoints for each in group.lb_endpoints]


def test_redirecting_an_endpoint_adds_no_metadata_namespace(fleet):
    found = peer_metadata(fleet, InternalHopInserter())
    assert [each[SOCKET_MATCH]["address"] for each in found] == PEERS
    assert all(set(each) == {SOCKET_MATCH, "gtm"} for each in found)


@pytest.mark.parametrize("algorithm", ["ringHash", "maglev"])
def test_endpoints_have_their_real_address_as_hash_key_while_the_service_hashes(fleet, algorithm):
    hops = InternalHopInserter()
    hashing = with_rule(
        fleet, f"{{loadBalancer: {{consistentHash: {{useSourceIp: true, {algorithm}: {{}}}}}}}}"
    )
    peer_metadata(fleet, hops)
    assert [each["envoy.lb"]["hash_key"] for each in peer_metadata(hashing, hops)] == PEERS
    assert not any("envoy.lb" in each for each in peer_metadata(fleet, hops))
