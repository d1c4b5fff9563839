# SPDX-License-Identifier: Apache-2.0
"""A drain first lowers the cluster's shares to zero, and only then do gateways close connections."""

from gtm.model.override import Action, Override
from gtm.xds.resource import LISTENER
from gtm.xds.resources.listener.drain import has_drain_chain_prefix
from gtm.xds.snapshot import build_snapshot
from tests.simulation.scripted import ScriptedFleet


def _closes(fleet: ScriptedFleet, cluster: str) -> bool:
    """Whether the cluster's gateways must close connections. Their listeners stay open for late clients."""
    listeners = build_snapshot(fleet.world, fleet.plan, cluster).of(LISTENER)
    assert listeners
    return any(map(has_drain_chain_prefix, listeners.values()))


def test_gateways_close_connections_only_from_a_zero_share_until_the_drain_is_removed() -> None:
    fleet = ScriptedFleet({"eu": "eu", "us": "us"}, {"m1": ("eu", "eu"), "m2": ("us", "us")})
    assert not _closes(fleet, "us")
    drain = Override(
        cluster="us",
        action=Action.DRAIN,
        owner="kim",
        reason="upgrade",
        created_at=fleet.world.clock,
        step=0.25,
    )
    fleet.override("x", drain)
    seen = []
    for _ in range(25):
        fleet.run(1)
        seen.append((fleet.shares().get("us", 0), _closes(fleet, "us")))
    assert len({share for share, _ in seen}) >= 4
    assert not any(closes for share, closes in seen if share)
    assert seen[-1] == (0, True)
    assert not _closes(fleet, "eu")
    fleet.override("x", None)
    fleet.run(2)
    assert not _closes(fleet, "us")
