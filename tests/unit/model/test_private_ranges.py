# SPDX-License-Identifier: Apache-2.0
"""The annotation that lists a Cluster's private ranges, and the ranges that remain outside."""

import json
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.document import Cluster
from gtm.model.private_ranges import DEFAULT_RANGES, PRIVATE_RANGES_ANNOTATION, outside_ranges
from gtm.policy.load import load_documents


def manifest(ranges):
    metadata = {"name": "eu", "annotations": {PRIVATE_RANGES_ANNOTATION: ranges}}
    spec = {"locality": {"region": "eu"}, "trustDomain": "eu.test"}
    return {"apiVersion": "gtm.internal/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": spec}


def stored_cluster(ranges):
    return Cluster.model_validate(manifest(ranges))


def test_the_annotation_lists_ranges_and_addresses():
    (cluster,), findings = load_documents(json.dumps(manifest("198.51.100.0/24, 2001:db8::/32,192.0.2.1")))
    assert findings == []
    assert list(map(str, cluster.private_ranges)) == ["198.51.100.0/24", "2001:db8::/32", "192.0.2.1/32"]


@pytest.mark.parametrize("entry", ["office", "192.0.2.1/2", "::ffff:192.0.2.0/120", "192.0.2.1," * 64])
def test_an_invalid_list_is_rejected_and_opens_nothing_if_it_is_stored(entry):
    ranges = f"198.51.100.0/24,{entry}"
    documents, (finding,) = load_documents(json.dumps(manifest(ranges)))
    assert documents == []
    assert f"{PRIVATE_RANGES_ANNOTATION} is invalid" in str(finding)
    assert stored_cluster(ranges).private_ranges == ()


@given(st.lists(st.tuples(st.ip_addresses(), st.integers(0, 32)), max_size=4), st.ip_addresses())
def test_each_address_is_either_admitted_or_in_one_outside_range(prefixes, any_address):
    listed = tuple(ip_network(prefix, strict=False) for prefix in prefixes)
    admitted, outside = (*DEFAULT_RANGES, *listed), outside_ranges(listed)
    edges = [network[index] for network in (*admitted, *outside) for index in (0, -1)]
    for address in (any_address, ip_address("203.0.113.9"), *edges[:: 1 + len(edges) // 60]):
        is_admitted = any(address in network for network in admitted)
        assert sum(address in network for network in outside) == (not is_admitted)
