# SPDX-License-Identifier: Apache-2.0
"""The response windows that an agent derives from its round trips to peers."""

import itertools
import socket

import pytest

from gtm.model.report import Gateway, GatewayPorts
from gtm.xds.resources.cluster.endpoints import GatewayAddress
from gtm.xds.resources.cluster.response_windows import PeerDistance
from gtm.xds.snapshot import build_snapshot
from gtm_agent.probes.round_trips import INTERVAL_S, RETRY_S, RoundTripMonitor, measure_round_trip_s
from tests.support.gateway_world import Fleet, route, service_document
from tests.support.pki import cluster_trust_domain, make_pki

MIB = 1 << 20


def windows_mib(round_trips_ms):
    """Return the windows that these samples lead to, without repetitions."""
    distances = itertools.accumulate(
        (each / 1000 for each in round_trips_ms), PeerDistance.with_sample, initial=PeerDistance()
    )
    return [window for window, _ in itertools.groupby(each.window / MIB for each in distances)]


@pytest.mark.parametrize(
    ("round_trips_ms", "expected"),
    [
        ([1], [0.75]),
        ([30], [0.75, 2]),
        ([160], [0.75, 4]),
        pytest.param([61] + ([55] * 20 + [65] * 20) * 5, [0.75, 4], id="around-a-step"),
        pytest.param([10] + ([300] * 9 + [10]) * 5, [0.75], id="queues"),
        pytest.param([10] + [160] * 10, [0.75, 4], id="a-longer-path"),
        pytest.param([160, 30, 10], [0.75, 4, 2, 0.75], id="a-shorter-path"),
    ],
)
def test_the_window_follows_the_round_trip_without_flapping(round_trips_ms, expected):
    assert windows_mib(round_trips_ms) == expected


async def test_each_peer_is_measured_rarely_and_keeps_its_window_while_it_is_silent(tmp_path):
    addresses = {"eu": "192.0.2.1", "us": "192.0.2.2", "ap": "192.0.2.3"}
    fleet = Fleet(
        domains={name: cluster_trust_domain(name) for name in addresses},
        bundles=make_pki(tmp_path, list(addresses)).bundles(),
        gateways={
            name: (Gateway(name=name, addresses=(address,), ports=GatewayPorts(ingress=15443)),)
            for name, address in addresses.items()
        },
        services=(service_document("shop/web"),),
        exports={"shop/web": tuple(addresses)},
        routes={"shop/web": (route("eu", {"eu": 100}, ["us", "ap"]),)},
    )
    round_trips_s, changes, measured = {addresses["us"]: 0.16, addresses["ap"]: 0.0}, [], []

    async def measure(gateway):
        measured.append(gateway)
        return round_trips_s[gateway.address]

    monitor = RoundTripMonitor(changes.append, measure)
    monitor.set_assignment(build_snapshot(fleet.world(), fleet.plan(), "eu"))
    await monitor.run_round(0)
    assert changes == [{"us": 4 * MIB}]
    round_trips_s |= {addresses["us"]: 0.0, addresses["ap"]: 0.03}
    measured.clear()
    await monitor.run_round(RETRY_S)
    assert {gateway.address for gateway in measured} == {addresses["ap"]}
    await monitor.run_round(2 * INTERVAL_S)
    assert changes[1:] == [{"us": 4 * MIB, "ap": 2 * MIB}]


async def test_the_kernel_times_a_handshake_and_a_closed_port_gives_no_sample():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        gateway = GatewayAddress(*server.getsockname())
        assert await measure_round_trip_s(gateway) == 0
        server.listen()
        assert await measure_round_trip_s(gateway) > 0
