# SPDX-License-Identifier: Apache-2.0
"""The pinning cluster has every metadata value that an endpoint has or has just lost."""

from envoy.config.endpoint.v3 import endpoint_pb2

from gtm.xds.gateway.metadata_pins import CLUSTER_NAME, MAX_UNUSED, MetadataPins
from gtm.xds.resource import ENDPOINT, XdsSnapshot, make_resource


def snapshot(**reasons):
    assignments = {}
    for name, reason in reasons.items():
        message = endpoint_pb2.ClusterLoadAssignment(cluster_name=name)
        message.endpoints.add().lb_endpoints.add().metadata.filter_metadata["gtm"]["reason"] = reason
        assignments[name] = make_resource(ENDPOINT, name, message)
    return XdsSnapshot(resources={ENDPOINT: assignments})


def pinned(result):
    message = endpoint_pb2.ClusterLoadAssignment.FromString(result.of(ENDPOINT)[CLUSTER_NAME].body)
    return {
        endpoint.metadata.filter_metadata["gtm"]["reason"] for endpoint in message.endpoints[0].lb_endpoints
    }


def test_a_replaced_value_stays_pinned_and_its_return_changes_nothing():
    pins = MetadataPins()
    pins.apply(snapshot(web="nearest"))
    failed_over = pins.apply(snapshot(web="fallback"))
    assert pinned(failed_over) == {"nearest", "fallback"}
    returned = pins.apply(snapshot(web="nearest"))
    assert returned.of(ENDPOINT)[CLUSTER_NAME] is failed_over.of(ENDPOINT)[CLUSTER_NAME]


def test_unused_values_are_bounded_and_values_in_use_stay():
    pins = MetadataPins()
    for number in range(MAX_UNUSED + 20):
        result = pins.apply(snapshot(web=str(number), shop="steady"))
    assert {"steady", str(number), str(number - 1)} <= pinned(result)
    assert len(pinned(result)) == MAX_UNUSED + 3


def test_a_removed_assignment_is_removed():
    pins = MetadataPins()
    pins.apply(snapshot(web="nearest", shop="nearest"))
    assert pins.apply(snapshot(web="nearest")).of(ENDPOINT).keys() == {"web", CLUSTER_NAME}
