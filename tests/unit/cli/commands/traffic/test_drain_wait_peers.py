# SPDX-License-Identifier: Apache-2.0
"""`gtm drain --wait` gives a peer that has confirmed the drain a moment to follow."""

import asyncio

import msgspec
import pytest

from gtm.cli.commands.traffic.drain_wait import ClusterDrainTracker
from gtm.model.name_servers import NameServerCheck
from tests.support.virtual_time import run_in_virtual_time


class LaggingPeer:
    """The API of a node whose peer answers with the drained site for `lag_s`."""

    def __init__(self, lag_s):
        self._clock = asyncio.get_running_loop().time
        self._until = self._clock() + lag_s

    async def get(self, path, *_timeout):
        if not path.endswith("name-servers") or self._clock() > self._until + 60:
            return []
        state = "answers" if self._clock() < self._until else "gone"
        check = NameServerCheck(
            server="ns2",
            drained="eu",
            service="shop/web",
            state=state,
            problem="ns2 has eu",
            next_step="Run it again.",
        )
        return [msgspec.to_builtins(check)]


@pytest.mark.parametrize(
    ("is_on_peers", "lag_s", "advises"), [(True, 3, False), (True, 30, True), (False, 3, True)]
)
def test_the_wait_advises_a_repeat_only_if_the_other_server_stays_behind(capsys, is_on_peers, lag_s, advises):
    async def wait():
        clock = asyncio.get_running_loop().time
        tracker = ClusterDrainTracker(LaggingPeer(lag_s), "eu", "", quiet=False, clock=clock)
        tracker.override_id, tracker.is_on_peers, started_at = "drain-eu-1", is_on_peers, clock()
        await tracker.wait_until_drained()
        return clock() - started_at

    assert run_in_virtual_time(wait()) >= lag_s
    assert ("Run it again" in capsys.readouterr().out) == advises
