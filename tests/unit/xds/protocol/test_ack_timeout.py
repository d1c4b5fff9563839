# SPDX-License-Identifier: Apache-2.0
"""Clients that leave a response unanswered: by accident, or always. Point 43 of CHECKLIST.md."""

import pytest

from gtm.xds.protocol.ack_timeout import MAX_RESPONSES_IN_FLIGHT
from gtm.xds.protocol.subscription import AckResult, Variant, XdsResponse
from gtm.xds.resource import CLUSTER, ENDPOINT, ROUTE
from tests.unit.xds.protocol.dialogue import Dialogue, names_of, names_of_versions

both = pytest.mark.parametrize("variant", list(Variant))


@both
def test_point_43_an_unacked_response_is_resent_once_after_a_timeout(variant: Variant) -> None:
    client = Dialogue(variant, {ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a", "b"))
    lost = client.heard()
    client.publish({ENDPOINT: {"a": "1", "b": "2"}})
    assert client.silent()
    client.wait_in_vain(ENDPOINT)
    again = client.heard()
    assert names_of(again) == {"a": "1", "b": "2"}
    # It comes after all: it counts, but isn't the answer to what was sent since.
    client.ack(lost, ("a", "b") if variant is Variant.SOTW else ())
    assert client.view is not None
    assert not client.subscription(ENDPOINT).is_fully_acked(client.view.of(ENDPOINT))
    client.ack(again, ("a", "b") if variant is Variant.SOTW else ())
    assert client.subscription(ENDPOINT).is_fully_acked(client.view.of(ENDPOINT))
    assert client.silent()
    assert client.verdicts == [AckResult.NONE, AckResult.ACK, AckResult.ACK]


@both
def test_point_43_a_client_that_never_acks_is_sent_only_changes(variant: Variant) -> None:
    client = Dialogue(variant, {ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a", "b"))
    client.heard()
    client.wait_in_vain(ENDPOINT)
    client.heard()
    client.wait_in_vain(ENDPOINT)
    assert client.silent()
    client.publish({ENDPOINT: {"a": "1", "b": "2"}})
    assert names_of(client.heard()) == {"b": "2"}
    client.publish({ENDPOINT: {"a": "1", "b": "3"}})
    last = client.heard()
    assert names_of(last) == {"b": "3"}, "nothing is waited for any more"
    client.ack(last, ("a", "b") if variant is Variant.SOTW else ())
    assert names_of_versions(client.subscription(ENDPOINT).acked_resources) == {"a": "1", "b": "3"}
    client.publish({ENDPOINT: {"a": "2", "b": "3"}})
    client.heard()
    client.publish({ENDPOINT: {"a": "3", "b": "3"}})
    assert client.silent(), "who answers again is waited for again"


@both
def test_point_43_unused_resources_are_removed_even_without_an_ack(variant: Variant) -> None:
    client = Dialogue(variant, {CLUSTER: {"a": "1"}, ROUTE: {"r": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.say(ROUTE, ("r",))
    client.heard()
    client.publish({CLUSTER: {}, ROUTE: {"r": "1"}})
    assert client.silent(), "its routes may still lead there"
    client.wait_in_vain(ROUTE)
    assert names_of(client.heard()) == {"r": "1"}
    assert client.silent()
    client.wait_in_vain(ROUTE)
    gone = client.heard()
    assert (gone.type_url, names_of(gone)) == (CLUSTER, {})
    assert gone.removed == (("a",) if variant is Variant.DELTA else ())


STATES = ({"a": "1", "b": "1"}, {"a": "2", "b": "1"}, {"a": "2", "b": "2"})


def _three_under_way(variant: Variant) -> tuple[Dialogue, list[XdsResponse], tuple[str, ...]]:
    """A client of endpoints that was sent each of STATES, and has answered nothing."""
    client = Dialogue(variant, {ENDPOINT: STATES[0]})
    client.say(ENDPOINT, ("a", "b"))
    sent = [client.heard()]
    for content in STATES[1:]:
        client.publish({ENDPOINT: content})
        assert client.silent(), "a busy client has a moment's peace"
        client.hurry(ENDPOINT)
        sent.append(client.heard())
    assert [names_of(response) for response in sent[1:]] == [{"a": "2"}, {"b": "2"}]
    return client, sent, ("a", "b") if variant is Variant.SOTW else ()


def _accepted(client: Dialogue) -> dict[str, str]:
    return names_of_versions(client.subscription(ENDPOINT).acked_resources)


@both
def test_point_43_newer_updates_wait_only_briefly_and_every_ack_counts(variant: Variant) -> None:
    client, sent, names = _three_under_way(variant)
    for response, state in zip(sent, STATES, strict=True):
        client.ack(response, names)
        assert _accepted(client) == state
    assert client.silent()


@both
def test_point_43_an_ack_of_the_latest_response_accepts_the_earlier_ones(variant: Variant) -> None:
    client, sent, names = _three_under_way(variant)
    client.ack(sent[2], names)
    assert _accepted(client) == STATES[2]
    client.ack(sent[0], names)
    assert client.last_verdict is AckResult.NONE
    assert client.silent()


@both
def test_point_43_a_nack_applies_only_to_the_response_with_its_nonce(variant: Variant) -> None:
    client, sent, names = _three_under_way(variant)
    client.ack(sent[0], names)
    client.nack(sent[1], names)
    client.ack(sent[2], names)
    assert client.verdicts[-3:] == [AckResult.ACK, AckResult.NACK, AckResult.ACK]
    assert _accepted(client) == {"a": "1", "b": "2"}
    assert client.silent()


@both
@pytest.mark.parametrize("type_url", [CLUSTER, ENDPOINT])
def test_point_43_late_acks_of_many_responses_are_all_recorded(variant: Variant, type_url: str) -> None:
    """As a gateway that was stopped for minutes, and then reads and answers all that was sent meanwhile."""
    client = Dialogue(variant, {type_url: {}})
    client.say(type_url, ("*",))
    sent = [client.heard()]
    content: dict[str, str] = {}
    for number in range(3 * MAX_RESPONSES_IN_FLIGHT):
        content = {name: "1" for name in content if name != f"n{number - 5}"} | {f"n{number}": "1"}
        client.publish({type_url: content})
        client.hurry(type_url)
        sent.append(client.heard())
    assert len(client.subscription(type_url).unacked_responses) == MAX_RESPONSES_IN_FLIGHT
    for response in sent:
        client.ack(response, ("*",) if variant is Variant.SOTW else ())
    accepted = client.subscription(type_url).acked_resources
    if variant is Variant.SOTW and type_url == ENDPOINT:
        assert accepted.keys() >= content.keys(), "nothing tells it of removals"
    else:
        assert names_of_versions(accepted) == content
    assert client.silent()


@both
def test_a_deleted_resource_still_in_flight_is_removed_after_a_wildcard_subscription(
    variant: Variant,
) -> None:
    """The client reads it only now, and keeps it: it asked for everything since."""
    client = Dialogue(variant, {CLUSTER: {"a": "1"}})
    client.say(CLUSTER, ("a",))
    late = client.heard()
    client.say(CLUSTER, unsubscribe=("a",))
    client.publish({CLUSTER: {}})
    client.say(CLUSTER, ("*",))
    client.ack(late, ("*",) if variant is Variant.SOTW else ())
    gone = client.heard()
    assert (gone.resources, gone.removed) == ((), ("a",) if variant is Variant.DELTA else ())
