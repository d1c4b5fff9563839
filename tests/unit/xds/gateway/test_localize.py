# SPDX-License-Identifier: Apache-2.0
"""The agent adds its local endpoints and keys to an assignment without changing the shares."""

from dataclasses import replace

import pytest
from envoy.config.core.v3 import address_pb2, health_check_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.ids import Position, ServiceKey
from gtm.model.locality import Locality
from gtm.xds.gateway.localize import (
    EndpointHealth,
    GatewayTlsKeyPairs,
    LocalEndpoint,
    LocalGateway,
    add_local_endpoints,
    build_gateway_snapshot,
)
from gtm.xds.resource import ASSIGNMENT, ENDPOINT, LISTENER, ROUTE, SECRET, XdsSnapshot, make_snapshot
from gtm.xds.resources.cluster.endpoints import (
    GatewayAddress,
    WeightedLocality,
    load_assignment,
    local_cluster_locality,
    peer_cluster_locality,
    serialise_localities,
)
from gtm.xds.snapshot import build_snapshot, check_snapshot
from tests.support.gateway_world import Fleet, service_document

WEB = ServiceKey("shop", "web")
GATEWAY = LocalGateway(
    name="eu-1", bind_address="127.0.0.9", egress_port=8080, ingress_port=15443, public_port=8443
)
KEYS = GatewayTlsKeyPairs(certificate_chain=b"chain", private_key=b"secret-key")
Endpoints = tuple[LocalEndpoint, ...]


def endpoint(
    last: int, zone: str = "a", health: EndpointHealth = EndpointHealth.HEALTHY, port: int = 80
) -> LocalEndpoint:
    return LocalEndpoint(address=f"10.1.0.{last}", port=port, locality=Locality("r", zone), health=health)


def filled(
    fleet: Fleet, found: Endpoints, gateway: LocalGateway = GATEWAY, keys: GatewayTlsKeyPairs = KEYS
) -> XdsSnapshot:
    assignment = build_snapshot(fleet.world(), fleet.plan(), "eu")
    return build_gateway_snapshot(add_local_endpoints(assignment, {WEB: found}), gateway, keys)


def groups(snapshot: XdsSnapshot, name: str = "shop/web|egress") -> list[tuple[int, str, int, int]]:
    """(priority, zone or peer, weight, endpoints) in order."""
    message = endpoint_pb2.ClusterLoadAssignment.FromString(snapshot.of(ENDPOINT)[name].body)
    return [
        (
            group.priority,
            group.locality.sub_zone or group.locality.zone,
            group.load_balancing_weight.value,
            len(group.lb_endpoints),
        )
        for group in message.endpoints
    ]


def test_the_own_share_is_divided_by_endpoints_and_all_weights_grow_alike(fleet: Fleet) -> None:
    found = filled(fleet, (endpoint(1), endpoint(2), endpoint(3, "b")))
    assert groups(found) == [(0, "a", 120, 2), (0, "b", 60, 1), (0, "@us", 120, 2), (1, "@ap", 100, 1)]
    assert groups(found, "shop/web|local") == [(0, "a", 2, 2), (0, "b", 1, 1)]
    assert check_snapshot(found) == []


def test_unhealthy_endpoints_stay_listed_and_carry_no_weight(fleet: Fleet) -> None:
    down = EndpointHealth.UNHEALTHY
    found = filled(fleet, (endpoint(1), endpoint(2, "a", down), endpoint(3, "b", down)))
    assert groups(found)[:2] == [(0, "a", 60, 2), (0, "b", 60, 1)]
    message = endpoint_pb2.ClusterLoadAssignment.FromString(found.of(ENDPOINT)["shop/web|egress"].body)
    states = [one.health_status for group in message.endpoints[:2] for one in group.lb_endpoints]
    assert states == [health_check_pb2.HEALTHY, health_check_pb2.UNHEALTHY, health_check_pb2.UNHEALTHY]
    everything = filled(fleet, (endpoint(1, "a", down), endpoint(2, "a", down), endpoint(3, "b", down)))
    assert groups(everything)[:2] == [(0, "a", 120, 2), (0, "b", 60, 1)]


def test_without_endpoints_the_place_closes_up(fleet: Fleet) -> None:
    found = filled(fleet, ())
    assert groups(found) == [(0, "@us", 40, 2), (1, "@ap", 100, 1)]
    assert groups(found, "shop/web|local") == []
    assert groups(found, "shop/cart|egress") == []
    assert check_snapshot(found) == []


def test_duplicate_and_unusable_addresses_are_dropped(fleet: Fleet) -> None:
    odd = LocalEndpoint(address="web-0.svc", port=80)
    found = filled(fleet, (endpoint(1), endpoint(1, "b"), odd, endpoint(2, port=0)))
    assert groups(found)[0] == (0, "a", 60, 1)
    assert check_snapshot(found) == []


def test_sides_that_arent_offered_have_neither_listener_nor_routes(fleet: Fleet) -> None:
    inward = LocalGateway(
        name="eu-1", bind_address="127.0.0.9", egress_port=0, ingress_port=15443, public_port=0
    )
    found = filled(fleet, (endpoint(1),), inward)
    assert set(found.of(LISTENER)) == set(found.of(ROUTE)) == {"ingress"}
    listener = listener_pb2.Listener.FromString(found.of(LISTENER)["ingress"].body)
    assert listener.address.socket_address.address == "127.0.0.9"
    assert listener.address.socket_address.port_value == 15443
    assert check_snapshot(found) == []


@pytest.mark.parametrize(("address", "both"), [("::", True), ("::1", False), ("0.0.0.0", False)])
def test_every_address_is_of_both_families(fleet: Fleet, address: str, both: bool) -> None:
    """Envoy would take IPv6 alone, and refuses to be told of others for any address but this."""
    found = filled(fleet, (endpoint(1),), replace(GATEWAY, bind_address=address))
    places = [listener_pb2.Listener.FromString(one.body).address for one in found.of(LISTENER).values()]
    assert {place.socket_address.ipv4_compat for place in places} == {both}


def test_the_public_side_has_tls_only_with_a_key_pair_of_its_own(fleet: Fleet) -> None:
    plain = filled(fleet, ())
    listener = listener_pb2.Listener.FromString(plain.of(LISTENER)["public"].body)
    assert not listener.filter_chains[0].HasField("transport_socket")
    assert "public:certificate" not in plain.of(SECRET)
    keys = GatewayTlsKeyPairs(
        certificate_chain=b"c", private_key=b"k", public_certificate_chain=b"pc", public_private_key=b"pk"
    )
    secured = filled(fleet, (), keys=keys)
    listener = listener_pb2.Listener.FromString(secured.of(LISTENER)["public"].body)
    assert listener.filter_chains[0].HasField("transport_socket")
    assert {"gateway:certificate", "public:certificate"} <= secured.of(SECRET).keys()
    assert check_snapshot(secured) == []


def test_the_marker_stays_behind_and_keys_never_show(fleet: Fleet) -> None:
    found = filled(fleet, (endpoint(1),))
    assert not found.of(ASSIGNMENT)
    assert found.position == Position(1, 7)
    assert "secret-key" not in repr(KEYS)


@pytest.mark.parametrize("own", [1, 37, 99])
@given(counts=st.lists(st.tuples(st.integers(0, 5), st.integers(0, 3)), max_size=4))
def test_local_endpoints_never_change_the_shares_between_clusters(
    own: int, counts: list[tuple[int, int]]
) -> None:
    """For any endpoints, the usable local zones together get exactly the local cluster's weight."""
    peer = WeightedLocality(
        100 - own, peer_cluster_locality("us", "us", "", (GatewayAddress("10.0.2.1", 15443),))
    )
    resource = load_assignment(
        "shop/web|egress", serialise_localities(((WeightedLocality(own, local_cluster_locality("r")), peer),))
    )
    numbers = iter(range(1, 255))
    found = tuple(
        endpoint(next(numbers), f"z{index}", health)
        for index, (healthy, unhealthy) in enumerate(counts)
        for health in [EndpointHealth.HEALTHY] * healthy + [EndpointHealth.UNHEALTHY] * unhealthy
    )
    whole = add_local_endpoints(make_snapshot(Position(1, 1), [resource]), {WEB: found})
    message = endpoint_pb2.ClusterLoadAssignment.FromString(whole.load_assignments["shop/web|egress"].body)
    any_healthy = any(one.health is EndpointHealth.HEALTHY for one in found)
    fit = [
        group.load_balancing_weight.value
        for group in message.endpoints
        if group.locality.sub_zone != "@us"
        and (
            not any_healthy
            or any(one.health_status == health_check_pb2.HEALTHY for one in group.lb_endpoints)
        )
    ]
    theirs = next(g.load_balancing_weight.value for g in message.endpoints if g.locality.sub_zone == "@us")
    if found:
        assert sum(fit) * (100 - own) == theirs * own
    else:
        assert fit == []


def test_http3_is_the_public_side_over_udp_and_needs_a_key_pair(fleet: Fleet) -> None:
    bound = LocalGateway(
        name="eu-1", bind_address="127.0.0.9", egress_port=0, ingress_port=0, public_port=443, http3=True
    )
    keys = GatewayTlsKeyPairs(
        certificate_chain=b"c", private_key=b"k", public_certificate_chain=b"pc", public_private_key=b"pk"
    )
    assert set(filled(fleet, (), bound).of(LISTENER)) == {"public"}
    found = filled(fleet, (), bound, keys=keys)
    assert check_snapshot(found) == []
    listeners = {name: listener_pb2.Listener.FromString(one.body) for name, one in found.of(LISTENER).items()}
    address = listeners["public-http3"].address.socket_address
    assert (address.address, address.port_value) == ("127.0.0.9", 443)
    assert address.protocol == address_pb2.SocketAddress.UDP
    assert b'h3=":443"' in listeners["public"].SerializeToString()
    assert b'h3=":443"' not in listeners["public-http3"].SerializeToString()


@pytest.mark.parametrize(
    ("sides", "hosts", "bound"),
    [
        ({}, (), {"port:5432"}),
        ({"egress_port": 0}, (), set()),
        ({"egress_port": 0}, ("db.example.com",), {"port:5432"}),
        ({"egress_port": 5432}, (), set()),
    ],
)
def test_a_port_of_a_service_opens_where_its_callers_come(
    fleet: Fleet, sides: dict[str, int], hosts: tuple[str, ...], bound: set[str]
) -> None:
    database = service_document("shop/db", hosts, protocol="TCP", port=5432)
    found = filled(replace(fleet, services=(database,)), (), replace(GATEWAY, **sides))
    assert {name for name in found.of(LISTENER) if ":" in name} == bound
    for name in bound:
        address = listener_pb2.Listener.FromString(found.of(LISTENER)[name].body).address.socket_address
        assert (address.address, address.port_value) == ("127.0.0.9", 5432)
    assert check_snapshot(found) == []
