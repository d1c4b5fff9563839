# SPDX-License-Identifier: Apache-2.0
"""A cluster that is cut off from etcd and the managers keeps serving while its processes are replaced."""

import pytest

from tests.endurance.cut_off import run

pytestmark = pytest.mark.integration


async def test_no_request_fails_while_a_cluster_is_cut_off_and_nothing_is_lost_afterwards() -> None:
    """A short `make endurance`, with enough requests that each restarted gateway is ejected."""
    steps: list[str] = []
    outcome = await run(3, per_second=120, say=steps.append)
    assert not outcome.faults, "\n".join([*steps, *outcome.faults])
    assert outcome.requests.keys() == {"eu web.shop.global", "us cart.shop.global"}
    assert min(outcome.requests.values()) > 20
