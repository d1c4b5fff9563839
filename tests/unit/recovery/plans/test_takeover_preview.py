# SPDX-License-Identifier: Apache-2.0
"""The preview of a takeover knows which runs follow it."""

from gtm.cli.commands.recovery.selection import Selection
from gtm.cli.commands.recovery.takeover import _describe_runs
from gtm.recovery.plans.run.messages import RecoveryRequest
from tests.support.recovery_simulator import FAILED, Simulator


def test_the_preview_shows_the_promotion_that_follows_the_loss_of_a_runs_target():
    sim = Simulator()
    sim.outcomes["promote"] = FAILED
    sim.submit(to="us")
    request = RecoveryRequest(request_id="1", to="eu", fenced=("us",))
    lines, recovered = _describe_runs(sim.world, Selection((), ""), request)
    assert "aborts the unfinished run" in lines[0]
    assert "promote shop/db in eu" in " ".join(lines)
    assert recovered == {"shop/db", "shop/queue", "shop/web"}
