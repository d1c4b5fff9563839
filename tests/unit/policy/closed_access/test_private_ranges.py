# SPDX-License-Identifier: Apache-2.0
"""The Clusters whose callers the private ranges may deny, before and after gateways have denied any."""

import pytest

from gtm.model.private_ranges import PRIVATE_RANGES_ANNOTATION
from gtm.model.report import GatewayStatus
from gtm.policy.closed_access.private_ranges import find_denying_clusters, find_public_clusters
from gtm.policy.translate.document_set import build_document_set
from tests.unit.model.test_private_ranges import stored_cluster


@pytest.mark.parametrize(
    ("ranges", "addresses", "is_reported"),
    [
        ("", {"eu": ["10.0.0.1", "192.0.2.10"]}, True),
        ("", {"eu": ["2001:db8::1"]}, True),
        ("", {"eu": []}, True),
        ("192.0.2.1/24", {"eu": ["192.0.2.10"]}, True),
        ("192.0.2.0/24", {"eu": ["192.0.2.10"]}, False),
        ("", {"eu": ["10.0.0.1", "100.64.0.1", "fd00::1"]}, False),
        ("", {"undeclared": ["192.0.2.10"]}, False),
    ],
)
def test_a_cluster_with_public_addresses_is_reported_until_it_lists_ranges(ranges, addresses, is_reported):
    found = list(find_public_clusters(build_document_set([stored_cluster(ranges)]), addresses))
    assert [closed.resource.metadata.name for closed in found] == ["eu"] * is_reported


def test_denied_connections_name_the_cluster_the_ports_and_the_fix():
    resources = build_document_set([stored_cluster("")])
    quiet = [GatewayStatus(connected=True), GatewayStatus(connected=False, denied_ports=(1,))]
    assert list(find_denying_clusters(resources, {"eu": quiet})) == []
    denying = GatewayStatus(connected=True, denied_ports=(6432, 9080))
    (closed,) = find_denying_clusters(resources, {"eu": [*quiet, denying]})
    assert "of eu keep closing connections to port 6432, 9080" in closed.message
    assert PRIVATE_RANGES_ANNOTATION in closed.fix
