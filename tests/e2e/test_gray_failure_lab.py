# SPDX-License-Identifier: Apache-2.0
"""A gray failure in a whole lab under load. tests.benchmarks.gray_failure measures how long it takes."""

import pytest

from gtm.lab.demo.gray_failure import MAX_FAILED_SHARE
from tests.benchmarks.gray_failure import measure

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600)]


async def test_a_failing_cluster_is_reduced_to_a_trickle_and_returns():
    # The measurement raises an error unless the cluster is impaired, shifted and then back.
    result = await measure("errors", "shift")
    during = result.traffic_at_fault_end
    assert during.local_request_fraction <= result.max_share, result
    assert during.local_dns_answer_fraction <= result.max_share, result
    assert during.failed_fraction < MAX_FAILED_SHARE, during
