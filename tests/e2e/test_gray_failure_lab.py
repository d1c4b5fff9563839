# SPDX-License-Identifier: Apache-2.0
"""A gray failure in a whole lab under load. tests.benchmarks.gray_failure measures how long it takes."""

import pytest

from gtm.lab.demo.gray_failure import MAX_FAILED_SHARE, MAX_SHARE
from tests.benchmarks.gray_failure import measure

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600)]


async def test_a_failing_cluster_is_reduced_to_a_trickle_and_returns():
    # The measurement raises an error unless the cluster is impaired, shifted and then back.
    during = (await measure("errors", "shift")).traffic_at_fault_end
    assert during.local_request_fraction <= MAX_SHARE, during
    assert during.local_dns_answer_fraction <= MAX_SHARE, during
    assert during.failed_fraction < MAX_FAILED_SHARE, during
