# SPDX-License-Identifier: Apache-2.0
"""Link probes on a slow or lossy link, which is simulated round by round."""

import itertools
import math
import select
import socket
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from prometheus_client import CollectorRegistry

from gtm.health.link_state import SILENT_ROUNDS
from gtm.model.ids import Position, ServiceKey
from gtm.xds.resource import make_snapshot
from gtm.xds.resources.cluster.endpoints import (
    GatewayAddress,
    WeightedLocality,
    load_assignment,
    peer_cluster_locality,
    serialise_localities,
)
from gtm.xds.resources.names import egress_cluster
from gtm_agent.probes import link_probe
from gtm_agent.probes.link_monitor import LinkMonitor

WEB = ServiceKey("shop", "web")
GATEWAYS = tuple(GatewayAddress(f"192.0.2.{host}", 15443) for host in range(1, 7))


class Link:
    """Replaces the probe's sockets. A `live` gateway responds after `delay_rounds`."""

    def __init__(self):
        self.live = set(GATEWAYS)
        self.delay_rounds = 1
        self.is_losing = False
        self.round = self.delivered = 0
        self.changes = []
        self._response_rounds = {}
        self._descriptors = itertools.count()
        self._monitor = LinkMonitor(self.changes.append, CollectorRegistry())

    def probe(self, gateways):
        priorities = [[WeightedLocality(100, peer_cluster_locality("us", "", "", gateways))]]
        resource = load_assignment(egress_cluster(WEB), serialise_localities(priorities))
        self._monitor.record_load(make_snapshot(Position(1, 1), [resource]), {WEB: 1.0})

    def run(self, rounds):
        for _ in range(rounds):
            self.round += 1
            self._monitor.run_round()

    def open_socket(self, _family):
        descriptor = next(self._descriptors)

        def connect(gateway):
            is_delivered = gateway in self.live and not self.is_losing
            self.delivered += is_delivered
            self._response_rounds[descriptor] = self.round + self.delay_rounds if is_delivered else math.inf

        return Mock(fileno=lambda: descriptor, connect=connect, getsockopt=lambda *_: 0)

    def poll(self, _timeout_ms):
        return [(fd, select.POLLOUT) for fd, due in self._response_rounds.items() if due <= self.round]


@pytest.fixture
def link(monkeypatch):
    link = Link()
    poller = SimpleNamespace(register=lambda *_: None, poll=link.poll)
    monkeypatch.setattr(link_probe, "socket", SimpleNamespace(**vars(socket) | {"socket": link.open_socket}))
    monkeypatch.setattr(link_probe, "select", SimpleNamespace(POLLOUT=select.POLLOUT, poll=lambda: poller))
    return link


@pytest.mark.parametrize("was_live", [False, True])
def test_silent_gateways_do_not_turn_one_lost_packet_into_an_outage(link, was_live):
    link.delay_rounds = 3
    link.probe(GATEWAYS)
    link.run(20 if was_live else 0)
    link.live = {GATEWAYS[0]}
    link.run(80)
    link.changes.clear()
    for pause in range(20, 32):
        link.probe(GATEWAYS)
        link.is_losing = True
        link.run(1)
        link.is_losing = False
        link.run(pause)
    assert not link.changes


def test_a_change_of_gateways_on_a_slow_link_is_no_outage(link):
    link.delay_rounds = 4
    for gateways in (GATEWAYS[:2], GATEWAYS[:3], GATEWAYS[1:3]):
        link.probe(gateways)
        link.run(30)
    assert not link.changes


@pytest.mark.parametrize("live_count", [1, 3, 6])
def test_a_peer_gets_one_handshake_per_round_and_a_cut_is_found(link, live_count):
    link.live = set(GATEWAYS[:live_count])
    link.probe(GATEWAYS)
    link.run(30)
    link.delivered = 0
    link.run(30)
    assert link.delivered == 30
    link.is_losing = True
    link.run(link.delay_rounds + SILENT_ROUNDS)
    assert link.changes == [frozenset(GATEWAYS)]
