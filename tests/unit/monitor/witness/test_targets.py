# SPDX-License-Identifier: Apache-2.0
from gtm.model.ids import Side
from gtm.monitor.witness.targets import LoadBalancerPort, find_targets
from tests.unit.monitor.witness.worlds import cluster, gateway, witness, world


def test_targets_are_the_ingress_and_public_listeners_of_gateways_at_other_sites() -> None:
    seen = world(
        [cluster("eu"), cluster("us"), cluster("ap", state="joining"), cluster("eu2", site="eu")],
        {"eu": [gateway("eu-1")], "us": [gateway("us-1"), gateway("us-2", public=0)], "eu2": [gateway("e")]},
        {"us": '{"keys": []}'},
    )
    targets = find_targets(seen, "eu", "eu")
    assert targets.clusters == ("us",)
    assert [(t.gateway, t.listener) for t in targets.listeners] == [
        ("us-1", Side.INGRESS),
        ("us-1", Side.PUBLIC),
        ("us-2", Side.INGRESS),
    ]
    first = targets.listeners[0]
    assert (first.spiffe_id, first.server_name, first.spiffe_bundle_json) == (
        "spiffe://us.test/gtm/gateway/us",
        "us.gateway.gtm.internal",
        '{"keys": []}',
    )


def test_peer_witnesses_are_those_at_other_sites_that_have_an_address() -> None:
    seen = world(
        [
            cluster("eu"),
            witness("manager-1", "dc1", "10.0.0.1:8443"),
            witness("dns-1", "eu", "10.0.0.2:8443"),
            witness("dns-2", "dc2"),
            witness("dns-3", "dc3", "[2001:db8::1]:8443"),
        ]
    )
    peers = find_targets(seen, "eu", "eu").peer_witnesses
    assert [(peer.witness, peer.address, peer.port) for peer in peers] == [
        ("dns-3", "2001:db8::1", 8443),
        ("manager-1", "10.0.0.1", 8443),
    ]


def test_only_clusters_limits_the_targets() -> None:
    seen = world([cluster("eu"), cluster("us"), cluster("ap")], {"us": [gateway("g")], "ap": [gateway("g")]})
    assert find_targets(seen, "eu", "eu", only_clusters=["ap"]).clusters == ("ap",)


def ports_checked(reported_port, *results):
    port, checked = LoadBalancerPort(reported_port), []
    for has_connected in results:
        checked.append(port.number)
        port.record(has_connected=has_connected)
    return checked


def test_port_443_is_checked_only_until_port_80_has_accepted_a_connection():
    assert ports_checked(80, False, True, True, False, True, False, False) == [80, 443, 443, 443, 80, 80, 80]
    assert ports_checked(443, False, False) == [443, 443]
    assert ports_checked(8080, False, False) == [8080, 8080]
