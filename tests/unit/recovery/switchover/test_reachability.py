# SPDX-License-Identifier: Apache-2.0
"""Whether the endpoints of an unhealthy cluster count as responding."""

import pytest

from gtm.model.check_failure import FailureKind
from gtm.model.report import FailingEndpoint
from gtm.recovery.switchover.observation import observe_groups
from tests.support.single_active_fleet import failing, fleet, with_reports


@pytest.mark.parametrize("reason", ["connect refused", "HTTP 503", "reworded"])
@pytest.mark.parametrize("kind", FailureKind)
def test_the_kind_of_failure_decides_whatever_its_reason(kind, reason):
    endpoint = FailingEndpoint(address="127.0.0.1", port=5432, reason=reason, failure_kind=kind.value)
    (group,) = observe_groups(with_reports(failing(fleet(), "us"), "us", failing=(endpoint,)))
    assert group.cluster("us").is_reachable == (kind is not FailureKind.NO_RESPONSE)
