# SPDX-License-Identifier: Apache-2.0
"""The Clusters whose callers the private ranges deny."""

from gtm.model.private_ranges import PRIVATE_RANGES_ANNOTATION
from gtm.model.report import GatewayStatus
from gtm.policy.closed_access.private_ranges import find_denying_clusters
from gtm.policy.translate.document_set import build_document_set
from tests.unit.model.test_private_ranges import stored_cluster


def test_denied_connections_name_the_cluster_the_ports_and_the_fix():
    resources = build_document_set([stored_cluster("")])
    quiet = [GatewayStatus(connected=True), GatewayStatus(connected=False, denied_ports=(1,))]
    assert list(find_denying_clusters(resources, {"eu": quiet})) == []
    denying = GatewayStatus(connected=True, denied_ports=(6432, 9080))
    (closed,) = find_denying_clusters(resources, {"eu": [*quiet, denying]})
    assert "of eu keep closing connections to port 6432, 9080" in closed.message
    assert PRIVATE_RANGES_ANNOTATION in closed.fix
