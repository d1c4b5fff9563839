# SPDX-License-Identifier: Apache-2.0
"""Discovery at the sizes that it is made for. How long these take is for the benchmarks to say."""

from pathlib import Path

import pytest

from tests.benchmarks import xds_agents, xds_gateways, xds_swaps

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.timeout(480)]


async def test_five_hundred_agents_follow_one_manager_through_its_restart() -> None:
    found = await xds_agents.run(agents=500, services=5, changes=3)
    assert found["arrivals"] > 500
    assert found["astray"] == 0


async def test_a_stopped_and_a_refusing_envoy_hold_up_none_of_twenty(tmp_path: Path) -> None:
    moves = await xds_gateways.measure(tmp_path, gateways=20, changes=5)
    assert not moves.failed
    assert "Address already in use" in moves.refusal


@pytest.mark.parametrize("delta", [True, False], ids=["delta", "sotw"])
async def test_a_hundred_swaps_lose_no_request_in_phases_and_some_in_one_push(delta: bool) -> None:
    phased = await xds_swaps.measure(100, phased=True, delta=delta)
    assert phased.failed == 0, phased.answers
    assert (await xds_swaps.measure(100, phased=False, delta=delta)).failed > 0
