# SPDX-License-Identifier: Apache-2.0
"""TTLs, the shared response cache and stream admission, tested without sockets."""

import pytest
from envoy.service.discovery.v3 import discovery_pb2
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.ids import Position
from gtm.xds.protocol.messages import TTL_FEATURE, NodeInfo
from gtm.xds.protocol.ordering import XdsStreamState, handle_stream_request, next_response
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, index_snapshot
from gtm.xds.protocol.subscription import ParsedXdsRequest, Variant, XdsResponse
from gtm.xds.protocol.ttl import heartbeat, shortest_ttl_s
from gtm.xds.rate_limiter import AdmissionRate
from gtm.xds.resource import ROUTE, RUNTIME, Resource, make_snapshot
from gtm.xds.server.response_cache import MAX_CACHED_RESPONSES, XdsResponseCache

both = pytest.mark.parametrize("variant", list(Variant))
PLAIN = Resource(RUNTIME, "plain", "1", b"p")
MORTAL = Resource(RUNTIME, "mortal", "1", b"m").with_ttl(3.0)


def view_of(*resources: Resource, after: IndexedSnapshot | None = None) -> IndexedSnapshot:
    return index_snapshot(after, make_snapshot(Position(1, 1), resources))


def holding(variant: Variant, *resources: Resource) -> tuple[XdsStreamState, IndexedSnapshot]:
    """A client that has accepted these."""
    view = view_of(*resources)
    names = tuple(resource.name for resource in resources)
    state, _ = handle_stream_request(
        XdsStreamState(variant=variant),
        ParsedXdsRequest(type_url=resources[0].type_url, resource_names=names),
    )
    state, response = next_response(state, view, "n1")
    assert response is not None
    repeated = names if variant is Variant.SOTW else ()
    state, _ = handle_stream_request(
        state, ParsedXdsRequest(type_url=response.type_url, nonce="n1", resource_names=repeated)
    )
    return state, view


@both
def test_point_36_a_heartbeat_names_the_accepted_resources_and_changes_nothing(variant: Variant) -> None:
    state, view = holding(variant, PLAIN, MORTAL)
    assert shortest_ttl_s(state) == 3.0
    before = state.subscriptions_by_type[RUNTIME]
    state, beat = heartbeat(state, RUNTIME, "n2")
    assert beat is not None
    assert (beat.resources, beat.heartbeat) == ((MORTAL,), True)
    assert state.subscriptions_by_type[RUNTIME].is_fully_acked(view.of(RUNTIME)), (
        "a heartbeat makes nobody seem behind"
    )
    assert heartbeat(state, RUNTIME, "n3")[1] is None, "one response at a time"
    names = ("plain", "mortal") if variant is Variant.SOTW else ()
    state, _ = handle_stream_request(
        state, ParsedXdsRequest(type_url=RUNTIME, nonce="n2", resource_names=names)
    )
    after = state.subscriptions_by_type[RUNTIME]
    assert (after.acked_resources, after.sent_resources, after.unacked_responses) == (
        before.acked_resources,
        before.sent_resources,
        (),
    )
    assert next_response(state, view, "n4")[1] is None


@both
def test_point_36_a_resource_is_resent_when_its_ttl_changes_or_is_removed(variant: Variant) -> None:
    state, view = holding(variant, MORTAL)
    for other in (Resource(RUNTIME, "mortal", "1", b"m"), Resource(RUNTIME, "mortal", "1", b"m").with_ttl(9)):
        _, response = next_response(state, view_of(other, after=view), "n2")
        assert response is not None
        assert response.resources == (other,)


def test_point_36_removed_or_nacked_resources_are_not_renewed() -> None:
    state, view = holding(Variant.DELTA, MORTAL)
    state, response = next_response(state, view_of(after=view), "n2")
    assert response is not None
    assert response.removed == ("mortal",)
    state, _ = handle_stream_request(state, ParsedXdsRequest(type_url=RUNTIME, nonce="n2"))
    assert shortest_ttl_s(state) is None
    assert heartbeat(state, RUNTIME, "n3")[1] is None


def test_point_36_ttls_are_serialized_and_heartbeats_omit_the_body() -> None:
    for beats in (False, True):
        response = XdsResponse(
            type_url=RUNTIME, nonce="n7", version="v1", resources=(MORTAL, PLAIN), heartbeat=beats
        )
        octets = XdsResponseCache().render(response, Variant.DELTA, with_ttl=True)
        message = discovery_pb2.DeltaDiscoveryResponse.FromString(octets)
        assert message.nonce == "n7"
        mortal, plain = message.resources
        assert (mortal.name, mortal.ttl.seconds, mortal.version) == ("mortal", 3, MORTAL.version)
        assert mortal.HasField("resource") is not beats
        assert not plain.HasField("ttl")


@pytest.mark.parametrize(("feature", "understands"), [(TTL_FEATURE, True), ("another", False)])
def test_point_36_only_delta_clients_that_declare_support_get_ttls(feature: str, understands: bool) -> None:
    node = NodeInfo(id="n", client_features=frozenset({feature}))
    assert node.understands_ttl(Variant.DELTA) is understands
    assert not node.understands_ttl(Variant.SOTW)


@both
def test_streams_share_the_serialized_bytes_of_equal_content(variant: Variant) -> None:
    serialised: list[None] = []
    renderings = XdsResponseCache(lambda: serialised.append(None))
    kind = discovery_pb2.DeltaDiscoveryResponse
    if variant is Variant.SOTW:
        kind = discovery_pb2.DiscoveryResponse
    for nonce in ("a.1", "b.1", "c.7"):
        response = XdsResponse(type_url=ROUTE, nonce=nonce, version="v1", resources=(PLAIN,), removed=())
        message = kind.FromString(renderings.render(response, variant, with_ttl=False))
        assert (message.nonce, len(message.resources)) == (nonce, 1)
    assert len(serialised) == 1
    other = XdsResponse(type_url=ROUTE, nonce="d", version="v2", resources=(PLAIN,))
    renderings.render(other, variant, with_ttl=False)
    assert len(serialised) == 2


def test_the_response_cache_is_bounded() -> None:
    serialised: list[None] = []
    renderings = XdsResponseCache(lambda: serialised.append(None))
    responses = [
        XdsResponse(type_url=ROUTE, nonce="n", version=str(number))
        for number in range(MAX_CACHED_RESPONSES + 1)
    ]
    for response in [*responses, responses[0]]:
        renderings.render(response, Variant.DELTA, with_ttl=False)
    assert len(serialised) == MAX_CACHED_RESPONSES + 2, "the oldest was dropped"


@given(st.lists(st.floats(min_value=0, max_value=0.2), min_size=1, max_size=300))
def test_point_41_no_second_admits_more_than_its_rate(gaps: list[float]) -> None:
    rate = AdmissionRate(streams_per_s=20, burst=5, max_wait_s=2.0)
    booked, now, begun = 0.0, 100.0, []
    for gap in gaps:
        now += gap
        booked, wait_s = rate.admit(booked, now)
        if wait_s is not None:
            assert 0 <= wait_s <= rate.max_wait_s
            begun.append(now + wait_s)
    for start in begun:
        assert sum(start <= at < start + 1 for at in begun) <= rate.streams_per_s + rate.burst


def test_point_41_a_stream_that_would_wait_too_long_is_rejected_without_a_reservation() -> None:
    rate = AdmissionRate(streams_per_s=1, burst=1, max_wait_s=1.5)
    booked, first = rate.admit(0.0, 10.0)
    booked, second = rate.admit(booked, 10.0)
    assert (first, second) == (0.0, 1.0)
    assert rate.admit(booked, 10.0) == (booked, None)
    assert rate.admit(booked, 11.0)[1] == 1.0
