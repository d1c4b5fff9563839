# SPDX-License-Identifier: Apache-2.0
"""Link probes on a slow or lossy link, which is simulated round by round."""

import math
from dataclasses import dataclass

import pytest

from gtm.health.link_state import SILENT_ROUNDS
from gtm.xds.resources.cluster.endpoints import GatewayAddress
from gtm_agent.probes.link_probe import SinglePeerLinkProber

GATEWAYS = tuple(GatewayAddress(f"192.0.2.{host}", 15443) for host in range(1, 7))


@dataclass(eq=False)
class Connection:
    response_round: float

    def close(self):
        pass


class Link:
    """Carries the handshakes of its probe. A `live` gateway responds after `delay_rounds`."""

    def __init__(self, gateways, delay_rounds):
        self.live = set(GATEWAYS)
        self.delay_rounds = delay_rounds
        self.is_losing = False
        self.round = self.delivered = self.avoided_rounds = 0
        self.probe = SinglePeerLinkProber(gateways, self)

    def run(self, rounds):
        for _ in range(rounds):
            self.round += 1
            self.probe.run_round()
            self.avoided_rounds += self.probe.state.is_avoided

    def start(self, gateway):
        is_delivered = gateway in self.live and not self.is_losing
        self.delivered += is_delivered
        return Connection(self.round + self.delay_rounds if is_delivered else math.inf)

    def finished(self, connections):
        return {connection: True for connection in connections if connection.response_round <= self.round}


@pytest.mark.parametrize("was_live", [False, True])
def test_silent_gateways_do_not_turn_one_lost_packet_into_an_outage(was_live):
    link = Link(GATEWAYS, delay_rounds=3)
    link.run(20 if was_live else 0)
    link.live = {GATEWAYS[0]}
    link.run(80)
    link.avoided_rounds = 0
    for pause in range(20, 32):
        link.is_losing = True
        link.run(1)
        link.is_losing = False
        link.run(pause)
    assert link.avoided_rounds == 0


def test_a_change_of_gateways_on_a_slow_link_is_no_outage():
    link = Link(GATEWAYS[:1], delay_rounds=4)
    for gateways in (GATEWAYS[:2], GATEWAYS[:3], GATEWAYS[1:3]):
        link.probe.set_gateways(gateways)
        link.run(30)
    assert link.avoided_rounds == 0


@pytest.mark.parametrize("live_count", [1, 3, 6])
def test_a_peer_gets_one_handshake_per_round_and_a_cut_is_found(live_count):
    link = Link(GATEWAYS, delay_rounds=1)
    link.live = set(GATEWAYS[:live_count])
    link.run(30)
    link.delivered = 0
    link.run(30)
    assert link.delivered == 30
    assert not link.probe.state.is_avoided
    link.is_losing = True
    link.run(link.delay_rounds + SILENT_ROUNDS)
    assert link.probe.state.is_avoided
