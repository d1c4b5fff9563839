# SPDX-License-Identifier: Apache-2.0
"""Incremental xDS. Each test is named after its point in this folder's CHECKLIST.md."""

import pytest

from gtm.xds.protocol.subscription import AckResult, Variant
from gtm.xds.resource import ASSIGNMENT, CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET
from tests.unit.xds.protocol.dialogue import Content, Dialogue, names_of, names_of_versions


def delta(content: Content) -> Dialogue:
    return Dialogue(Variant.DELTA, content)


def test_point_10_a_nacked_version_is_not_resent_until_its_content_changes() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.nack(client.heard())
    assert client.silent()
    client.publish({CLUSTER: {"a": "1", "b": "2"}})
    assert names_of(client.heard()) == {"b": "2"}


def test_point_16_nothing_is_sent_when_nothing_changed() -> None:
    client = delta({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "1"}})
    assert client.silent()


def test_points_17_to_19_a_subscription_goes_from_wildcard_to_named_to_empty() -> None:
    client = delta({CLUSTER: {"A": "1", "B": "1"}})
    client.say(CLUSTER)
    first = client.heard()
    assert names_of(first) == {"A": "1", "B": "1"}
    client.ack(first, ("A",))
    subscription = client.subscription(CLUSTER)
    assert (subscription.is_wildcard, subscription.subscribed_names) == (True, frozenset({"A"}))
    second = client.heard()
    assert names_of(second) == {"A": "1"}
    client.ack(second, unsubscribe=("*",))
    subscription = client.subscription(CLUSTER)
    assert (subscription.is_wildcard, subscription.subscribed_names) == (False, frozenset({"A"}))
    client.say(CLUSTER, unsubscribe=("A",))
    client.publish({CLUSTER: {"A": "2", "B": "2"}})
    assert client.silent()


def test_point_17_the_star_is_a_wildcard_for_any_type() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("*",))
    assert names_of(client.heard()) == {"a": "1"}


def test_point_20_an_empty_list_is_no_wildcard_for_other_types() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT)
    assert client.silent()


def test_point_21_a_stale_nonce_loses_no_subscription_change() -> None:
    client = delta({ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a",))
    first = client.heard()
    client.say(ENDPOINT, ("b",), nonce="stale", error="stale too")
    assert client.last_verdict is AckResult.NONE
    assert client.silent()
    client.ack(first)
    assert names_of(client.heard()) == {"b": "1"}


def test_point_22_a_name_subscribed_again_is_sent_again() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard())
    client.say(ENDPOINT, ("a",))
    assert names_of(client.heard()) == {"a": "1"}


def test_point_22_every_resource_is_resent_when_the_wildcard_is_subscribed_again() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "1", "c": "1"}})
    client.say(CLUSTER, ("*",))
    answer = client.heard()
    assert (names_of(answer), answer.removed) == ({"a": "1", "c": "1"}, ("b",))


def test_point_23_unsubscribing_from_a_name_that_was_never_subscribed_is_ignored() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard(), unsubscribe=("never",))
    assert client.silent()


def test_point_23_a_plain_unsubscription_needs_no_answer() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard(), unsubscribe=("a",))
    assert client.silent()
    client.publish({ENDPOINT: {"a": "2"}})
    assert client.silent()
    client.say(ENDPOINT, ("a",))
    assert names_of(client.heard()) == {"a": "2"}


def test_point_24_a_name_that_the_wildcard_still_covers_is_answered() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER, ("*", "a", "none"))
    first = client.heard()
    assert (names_of(first), first.removed) == ({"a": "1", "b": "1"}, ("none",))
    client.ack(first, unsubscribe=("a", "none"))
    second = client.heard()
    assert (names_of(second), second.removed) == ({"a": "1"}, ("none",))


def test_point_25_an_absent_name_is_reported_removed_and_stays_subscribed() -> None:
    client = delta({ENDPOINT: {}})
    client.say(ENDPOINT, ("later",))
    answer = client.heard()
    assert (answer.resources, answer.removed) == ((), ("later",))
    client.ack(answer)
    assert client.silent()
    client.publish({ENDPOINT: {"later": "1"}})
    assert names_of(client.heard()) == {"later": "1"}


def test_point_26_a_reconnecting_client_is_sent_only_differences() -> None:
    client = delta({ENDPOINT: {"same": "1", "changed": "2", "new": "1"}})
    client.say(
        ENDPOINT, ("same", "changed", "new", "gone"), initial={"same": "1", "changed": "1", "gone": "1"}
    )
    answer = client.heard()
    assert (names_of(answer), answer.removed) == ({"changed": "2", "new": "1"}, ("gone",))
    client.ack(answer)
    accepted = client.subscription(ENDPOINT).acked_resources
    assert {name: r.version for name, r in accepted.items()} == {"same": "1", "changed": "2", "new": "1"}


def test_point_26_an_up_to_date_wildcard_client_gets_no_response() -> None:
    client = delta({CLUSTER: {"c": "1"}})
    client.say(CLUSTER, initial={"c": "1"})
    assert client.silent()
    client.publish({CLUSTER: {"c": "2"}})
    assert names_of(client.heard()) == {"c": "2"}


def test_point_26_initial_versions_of_unsubscribed_names_are_ignored() -> None:
    client = delta({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",), initial={"a": "1", "foreign": "1"})
    assert client.silent()


def test_point_27_a_nacked_response_does_not_change_the_acked_resources() -> None:
    client = delta({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "2", "b": "1"}})
    client.nack(client.heard())
    assert {n: r.version for n, r in client.subscription(CLUSTER).acked_resources.items()} == {"a": "1"}
    refusal = client.subscription(CLUSTER).unresolved_nack
    assert refusal is not None
    assert refusal.rejected_version_by_name == {"a": "2", "b": "1"}
    client.publish({CLUSTER: {"a": "1"}})
    answer = client.heard()
    assert (names_of(answer), answer.removed) == ({"a": "1"}, ("b",))


def test_point_28_a_removal_is_sent_once_and_a_recreation_always() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"b": "1"}})
    answer = client.heard()
    assert (answer.resources, answer.removed) == ((), ("a",))
    client.ack(answer)
    assert client.silent()
    client.publish({CLUSTER: {"a": "1", "b": "1"}})
    assert names_of(client.heard()) == {"a": "1"}


def test_point_29_the_system_version_is_the_position() -> None:
    client = delta({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    assert client.heard().version == "1.1"


def test_an_empty_snapshot_gets_a_response_so_that_the_client_can_start() -> None:
    client = delta({})
    client.say(CLUSTER)
    answer = client.heard()
    assert (answer.resources, answer.removed) == ((), ())
    client.ack(answer)
    assert client.silent()


EVERYTHING: Content = {
    SECRET: {"s": "1"},
    CLUSTER: {"c": "1"},
    ENDPOINT: {"c": "1"},
    LISTENER: {"l": "1"},
    ROUTE: {"r": "1"},
    ASSIGNMENT: {"assignment": "1"},
}


def test_point_30_types_go_in_push_order_secrets_first() -> None:
    client = delta(EVERYTHING)
    for type_url in reversed(list(EVERYTHING)):
        client.say(type_url, ("*",))
    assert [client.heard().type_url for _ in EVERYTHING] == list(EVERYTHING)
    assert client.silent()


def _synced(content: Content) -> Dialogue:
    client = delta(content)
    for type_url in content:
        client.say(type_url, ("*",))
    while (response := client.hear()) is not None:
        client.ack(response)
    return client


def test_point_30_a_replacement_is_sent_before_the_removal() -> None:
    client = _synced({CLUSTER: {"old": "1"}, ENDPOINT: {"old": "1"}, ROUTE: {"r": "old"}})
    client.publish({CLUSTER: {"new": "1"}, ENDPOINT: {"new": "1"}, ROUTE: {"r": "new"}})
    pushed = []
    for _ in range(3):
        response = client.heard()
        pushed.append((response.type_url, set(names_of(response)), response.removed))
        client.ack(response)
    assert pushed == [(CLUSTER, {"new"}, ()), (ENDPOINT, {"new"}, ()), (ROUTE, {"r"}, ())]
    removals = [client.heard(), client.heard()]
    assert [(r.type_url, r.resources, r.removed) for r in removals] == [
        (CLUSTER, (), ("old",)),
        (ENDPOINT, (), ("old",)),
    ]


def test_point_30_no_cluster_is_removed_while_a_route_is_nacked() -> None:
    client = _synced({CLUSTER: {"old": "1"}, ROUTE: {"r": "old"}})
    client.publish({CLUSTER: {"new": "1"}, ROUTE: {"r": "new"}})
    client.ack(client.heard())
    client.nack(client.heard())
    assert client.silent()
    client.publish({CLUSTER: {"new": "1"}, ROUTE: {"r": "better"}})
    client.ack(client.heard())
    assert client.heard().removed == ("old",)


def test_point_30_routes_wait_for_clusters_that_could_not_be_sent_yet() -> None:
    client = _synced({CLUSTER: {"a": "1"}, ROUTE: {"r": "a"}})
    client.publish({CLUSTER: {"a": "1", "b": "1"}, ROUTE: {"r": "a"}})
    in_flight = client.heard()
    client.publish({CLUSTER: {"a": "1", "b": "1", "c": "1"}, ROUTE: {"r": "c"}})
    assert client.silent(), "a route must not lead to a cluster that wasn't sent"
    client.ack(in_flight)
    assert [client.heard().type_url, client.heard().type_url] == [CLUSTER, ROUTE]


def test_point_30_a_change_to_an_unsubscribed_route_does_not_delay_a_removal() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}, ROUTE: {"r": "1", "other": "1"}})
    client.say(CLUSTER)
    client.say(ROUTE, ("r",))
    while (response := client.hear()) is not None:
        client.ack(response)
    client.publish({CLUSTER: {"a": "1"}, ROUTE: {"r": "1", "other": "2"}})
    assert client.heard().removed == ("b",)


def test_the_assignment_is_sent_after_all_updates_and_removals() -> None:
    client = _synced({CLUSTER: {"old": "1"}, ROUTE: {"r": "old"}, ASSIGNMENT: {"assignment": "1"}})
    client.publish({CLUSTER: {"new": "1"}, ROUTE: {"r": "new"}, ASSIGNMENT: {"assignment": "2"}})
    pushed = []
    while (response := client.hear()) is not None:
        pushed.append((response.type_url, response.removed))
        client.ack(response)
    assert pushed == [(CLUSTER, ()), (ROUTE, ()), (CLUSTER, ("old",)), (ASSIGNMENT, ())]


def test_the_assignment_waits_until_the_clusters_that_it_covers_are_sent() -> None:
    client = _synced({CLUSTER: {"a": "1"}, ASSIGNMENT: {"assignment": "1"}})
    client.publish({CLUSTER: {"a": "2"}, ASSIGNMENT: {"assignment": "2"}})
    first = client.heard()
    client.publish({CLUSTER: {"a": "3"}, ASSIGNMENT: {"assignment": "3"}})
    assert client.silent()
    client.ack(first)
    assert names_of(client.heard()) == {"a": "3"}
    assert names_of(client.heard()) == {"assignment": "3"}


def test_point_31_unchanged_endpoints_follow_their_changed_cluster() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.say(ENDPOINT, ("a", "b"))
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "2", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}})
    assert client.heard().type_url == CLUSTER
    endpoints = client.heard()
    assert (endpoints.type_url, names_of(endpoints)) == (ENDPOINT, {"a": "1"})
    client.ack(endpoints)
    assert client.silent()


@pytest.mark.parametrize("clusters_first", [True, False])
def test_point_31_a_reconnecting_client_gets_the_endpoints_of_a_changed_cluster(clusters_first: bool) -> None:
    client = delta({CLUSTER: {"a": "2", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}})
    if clusters_first:
        client.say(CLUSTER, initial={"a": "1", "b": "1"})
        assert names_of(client.heard()) == {"a": "2"}
        client.say(ENDPOINT, ("a", "b"), initial={"a": "1", "b": "1"})
    else:
        client.say(ENDPOINT, ("a", "b"), initial={"a": "1", "b": "1"})
        client.say(CLUSTER, initial={"a": "1", "b": "1"})
        assert names_of(client.heard()) == {"a": "2"}
    assert names_of(client.heard()) == {"a": "1"}
    assert client.silent()


def test_point_32_endpoints_and_secrets_never_wait_for_the_acceptance_of_clusters() -> None:
    client = delta({CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}, SECRET: {"s": "1"}})
    client.say(CLUSTER)
    assert client.heard().type_url == CLUSTER
    client.say(ENDPOINT, ("a",))
    client.say(SECRET, ("s",))
    assert {client.heard().type_url, client.heard().type_url} == {ENDPOINT, SECRET}


def test_point_33_endpoints_of_an_unknown_cluster_are_reported_removed() -> None:
    client = delta({CLUSTER: {}, ENDPOINT: {}})
    client.say(ENDPOINT, ("gone",), initial={"gone": "1"})
    assert client.heard().removed == ("gone",)


def test_point_40_a_client_that_is_behind_gets_the_newest_state_at_once() -> None:
    client = delta({CLUSTER: {"a": "0"}})
    client.say(CLUSTER)
    first = client.heard()
    for version in range(1, 100):  # more than the history remembers
        client.publish({CLUSTER: {"a": str(version), f"n{version}": "1"}})
        assert client.silent()
    client.ack(first)
    assert names_of(client.heard()) == {"a": "99", "n99": "1"}


def test_unknown_types_are_answered_as_absent() -> None:
    client = delta({})
    client.say("type.googleapis.com/unknown", ("x",))
    assert client.heard().removed == ("x",)


def test_point_32_a_cluster_that_warms_while_it_is_withdrawn_blocks_nothing() -> None:
    client = delta({CLUSTER: {"a": "1", "b": "2"}, ENDPOINT: {"a": "1", "b": "1"}, ROUTE: {"r": "a"}})
    client.say(CLUSTER, initial={"a": "1", "b": "1"})
    clusters = client.heard()
    client.publish({CLUSTER: {"a": "1", "c": "1"}, ENDPOINT: {"a": "1", "c": "1"}, ROUTE: {"r": "c"}})
    client.say(ENDPOINT, ("a", "b"), initial={"a": "1", "b": "1"})
    client.say(ROUTE, ("r",), initial={"r": "old"})
    answer = client.heard()
    assert (answer.type_url, answer.removed) == (ENDPOINT, ("b",))
    client.ack(clusters)
    assert names_of(client.heard()) == {"c": "1"}


def test_point_39_only_resources_named_in_a_nack_are_quarantined() -> None:
    client = Dialogue(Variant.DELTA, {CLUSTER: {"good": "1", "bad": "1"}})
    client.say(CLUSTER, ("*",))
    client.ack(client.heard())
    client.publish({CLUSTER: {"good": "2", "bad": "2"}})
    client.refuse(client.heard(), "Error adding/updating cluster(s) bad: no such thing")
    again = client.heard()
    assert names_of(again) == {"good": "2"}
    client.ack(again)
    assert client.silent()
    subscription = client.subscription(CLUSTER)
    assert names_of_versions(subscription.acked_resources) == {"good": "2", "bad": "1"}
    assert subscription.unresolved_nack is not None
    assert subscription.unresolved_nack.rejected_version_by_name == {"bad": "2"}
    client.publish({CLUSTER: {"good": "3", "bad": "2"}})
    client.ack(client.heard())
    assert client.subscription(CLUSTER).unresolved_nack is not None
    client.publish({CLUSTER: {"good": "3", "bad": "3"}})
    mended = client.heard()
    assert names_of(mended) == {"bad": "3"}
    client.ack(mended)
    assert client.subscription(CLUSTER).unresolved_nack is None


@pytest.mark.parametrize("words", ["can't take a", "no"])
def test_point_39_removals_in_a_nacked_response_are_resent(words: str) -> None:
    client = delta({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "bad"}})
    refused = client.heard()
    assert (names_of(refused), refused.removed) == ({"a": "bad"}, ("b",))
    client.refuse(refused, words)
    again = client.heard()
    assert (names_of(again), again.removed) == ({}, ("b",))
    client.refuse(again, words)
    assert client.silent(), "who refuses even that isn't told for ever"


def test_point_39_a_nack_that_names_no_resource_quarantines_the_whole_response() -> None:
    client = Dialogue(Variant.DELTA, {CLUSTER: {"good": "1", "bad": "1"}})
    client.say(CLUSTER, ("*",))
    client.nack(client.heard())
    assert client.silent()


def test_point_39_invalid_routes_are_isolated_when_the_nack_names_none() -> None:
    client = Dialogue(Variant.DELTA, {ROUTE: dict.fromkeys("abcde", "1")})
    client.say(ROUTE, tuple("abcde"))
    sent, response = 0, client.heard()
    while response is not None:
        sent += 1
        faulty = {"b", "e"} & names_of(response).keys()
        client.refuse(response, "missing )") if faulty else client.ack(response)
        response = client.hear()
    subscription = client.subscription(ROUTE)
    assert subscription.acked_resources.keys() == {"a", "c", "d"}
    assert subscription.quarantined_versions.keys() == {"b", "e"}
    assert sent <= 10
    client.publish({ROUTE: {**dict.fromkeys("acde", "1"), "b": "2"}})
    assert names_of(client.heard()) == {"b": "2"}


def test_point_39_removing_a_quarantined_resource_resolves_its_nack() -> None:
    client = Dialogue(Variant.DELTA, {CLUSTER: {"good": "1", "bad": "1"}})
    client.say(CLUSTER, ("*",))
    client.refuse(client.heard(), "cluster bad")
    client.ack(client.heard())
    client.publish({CLUSTER: {"good": "1"}})
    gone = client.heard()
    assert gone.removed == ("bad",)
    client.ack(gone)
    assert client.subscription(CLUSTER).unresolved_nack is None
