# SPDX-License-Identifier: Apache-2.0
"""State of the world. Each test is named after its point in this folder's CHECKLIST.md."""

from gtm.xds.protocol.subscription import AckResult, Variant
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET
from tests.unit.xds.protocol.dialogue import Content, Dialogue, names_of


def sotw(content: Content) -> Dialogue:
    return Dialogue(Variant.SOTW, content)


def test_point_03_a_nack_with_an_unknown_nonce_is_ignored() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    first = client.heard()
    client.say(CLUSTER, nonce="of another stream", error="no")
    assert client.subscription(CLUSTER).unresolved_nack is None
    client.ack(first)
    assert client.verdicts == [AckResult.NONE, AckResult.NONE, AckResult.ACK]


def test_point_04_versions_depend_on_content_alone() -> None:
    one, other = sotw({CLUSTER: {"a": "1", "b": "2"}}), sotw({CLUSTER: {"x": "9"}})
    other.publish({CLUSTER: {"b": "2", "a": "1"}})
    for client in (one, other):
        client.say(CLUSTER)
    assert one.heard().version == other.heard().version


def test_point_06_a_name_appears_once_in_a_response() -> None:
    client = sotw({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a", "a"))
    assert len(client.heard().resources) == 1


def test_point_08_clusters_are_sent_whole_and_omission_deletes() -> None:
    client = sotw({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "1", "b": "2"}})
    second = client.heard()
    assert names_of(second) == {"a": "1", "b": "2"}
    client.ack(second)
    client.publish({CLUSTER: {}})
    assert client.heard().resources == ()


def test_point_08_endpoints_are_sent_in_part_and_omission_keeps() -> None:
    client = sotw({ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a", "b"))
    client.ack(client.heard(), ("a", "b"))
    client.publish({ENDPOINT: {"a": "1", "b": "2"}})
    second = client.heard()
    assert names_of(second) == {"b": "2"}
    client.ack(second, ("a", "b"))
    assert set(client.subscription(ENDPOINT).acked_resources) == {"a", "b"}


def test_point_08_an_empty_snapshot_gets_a_response_so_that_the_client_can_start() -> None:
    client = sotw({})
    client.say(CLUSTER)
    assert client.heard().resources == ()
    assert client.silent()


def test_point_09_a_matching_nonce_is_an_ack_whatever_the_version() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    first = client.heard()
    client.say(CLUSTER, nonce=first.nonce, version="another")
    assert client.last_verdict is AckResult.ACK


def test_point_10_a_nacked_version_is_not_resent_until_its_content_changes() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    client.nack(client.heard())
    assert client.last_verdict is AckResult.NACK
    assert client.silent()
    client.publish({CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}})
    assert client.silent()
    client.publish({CLUSTER: {"a": "2"}})
    assert names_of(client.heard()) == {"a": "2"}


def test_point_10_content_accepted_before_a_nack_is_resent_when_it_returns() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"a": "bad"}})
    client.nack(client.heard())
    client.publish({CLUSTER: {"a": "1"}})
    assert names_of(client.heard()) == {"a": "1"}


def test_point_11_a_newly_requested_name_is_sent_at_an_unchanged_version() -> None:
    client = sotw({ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard(), ("a", "b"))
    assert names_of(client.heard()) == {"b": "1"}


def test_point_12_a_stale_request_still_changes_the_subscription() -> None:
    client = sotw({ROUTE: {"a": "1", "b": "1"}})
    client.say(ROUTE, ("a",))
    first = client.heard()
    client.say(ROUTE, ("a", "b"))
    assert client.silent(), "one response is in flight"
    client.ack(first, ("a", "b"))
    assert names_of(client.heard()) == {"b": "1"}


def test_point_12_names_of_a_stale_request_count_even_if_never_repeated() -> None:
    client = sotw({ROUTE: {"a": "1"}})
    client.say(ROUTE, ("a",))
    first = client.heard()
    client.ack(first, ("a",))
    client.publish({ROUTE: {"a": "2", "b": "1"}})
    second = client.heard()
    client.say(ROUTE, ("a", "b"), nonce=first.nonce)
    client.ack(second, ("a", "b"))
    assert names_of(client.heard()) == {"b": "1"}


def test_point_13_unsubscribed_and_subscribed_again_is_sent_again() -> None:
    client = sotw({ENDPOINT: {"a": "1", "b": "1"}})
    client.say(ENDPOINT, ("a", "b"))
    first = client.heard()
    client.ack(first, ("b",))
    assert client.silent()
    client.say(ENDPOINT, ("a", "b"), nonce=first.nonce)
    assert names_of(client.heard()) == {"a": "1"}


def test_point_14_an_absent_resource_gets_no_response_until_it_exists() -> None:
    client = sotw({ROUTE: {}})
    client.say(ROUTE, ("later",))
    assert client.silent()
    client.publish({ROUTE: {"later": "1"}})
    assert names_of(client.heard()) == {"later": "1"}


def test_point_14_a_recreated_resource_is_sent_even_if_identical() -> None:
    client = sotw({ROUTE: {"r": "1"}})
    client.say(ROUTE, ("r",))
    client.ack(client.heard(), ("r",))
    client.publish({ROUTE: {}})
    assert client.silent()
    client.publish({ROUTE: {"r": "1"}})
    assert names_of(client.heard()) == {"r": "1"}


def test_point_15_a_pure_wildcard_at_the_same_version_is_not_sent_again() -> None:
    client = sotw({CLUSTER: {"a": "1"}, LISTENER: {"l": "1"}, ROUTE: {"r": "1"}})
    client.say(CLUSTER)
    version = client.heard().version
    client.reconnect()
    client.say(CLUSTER, version=version)
    assert client.silent()
    assert set(client.subscription(CLUSTER).acked_resources) == {"a"}
    client.say(LISTENER, version="old")
    assert names_of(client.heard()) == {"l": "1"}
    client.say(ROUTE, ("r",), version=client.view.of(ROUTE).version if client.view else "")
    assert names_of(client.heard()) == {"r": "1"}


def test_point_15_a_named_cluster_is_always_sent() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(CLUSTER, ("a",), version=client.view.of(CLUSTER).version if client.view else "")
    assert names_of(client.heard()) == {"a": "1"}


def test_point_15_removals_during_a_disconnect_are_sent_even_if_nothing_is_left() -> None:
    client = sotw({LISTENER: {"l": "1"}, ROUTE: {"r": "1"}, CLUSTER: {"c": "1"}})
    client.publish({LISTENER: {"other": "1"}, ROUTE: {"r": "2"}, CLUSTER: {"other": "1"}})
    client.say(CLUSTER, ("c",), version="held")
    client.say(ROUTE, ("r",), version="held")
    client.say(LISTENER, ("l",), version="held")
    gone = client.heard()
    assert (gone.type_url, gone.resources) == (LISTENER, ())
    routes = client.heard()
    assert names_of(routes) == {"r": "2"}
    assert client.silent(), "routes may still lead to the cluster"
    client.ack(gone, ("l",))
    client.ack(routes, ("r",))
    gone = client.heard()
    assert (gone.type_url, gone.resources) == (CLUSTER, ())
    client.ack(gone, ("c",))
    assert client.silent()


def test_point_14_a_client_without_resources_gets_no_response_for_a_missing_cluster() -> None:
    client = sotw({CLUSTER: {}})
    client.say(CLUSTER, ("later",))
    assert client.silent()


def test_point_16_nothing_is_sent_when_nothing_the_client_wants_changed() -> None:
    client = sotw({ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard(), ("a",))
    client.publish({ENDPOINT: {"a": "1", "b": "1"}})
    assert client.silent()


def test_points_17_to_19_a_subscription_goes_from_wildcard_to_named_to_empty() -> None:
    client = sotw({CLUSTER: {"A": "1", "B": "1"}})
    client.say(CLUSTER)
    first = client.heard()
    assert names_of(first) == {"A": "1", "B": "1"}
    client.ack(first, ("*", "A"))
    subscription = client.subscription(CLUSTER)
    assert (subscription.is_wildcard, subscription.subscribed_names) == (True, frozenset({"A"}))
    second = client.heard()  # A was asked for by name
    client.ack(second, ("A",))
    subscription = client.subscription(CLUSTER)
    assert (subscription.is_wildcard, subscription.subscribed_names) == (False, frozenset({"A"}))
    assert set(subscription.acked_resources) == {"A"}
    client.say(CLUSTER, (), nonce=second.nonce)
    subscription = client.subscription(CLUSTER)
    assert (subscription.is_wildcard, subscription.subscribed_names) == (False, frozenset())
    client.publish({CLUSTER: {"A": "2", "B": "2"}})
    assert client.silent()


def test_point_20_an_empty_list_is_no_wildcard_for_other_types() -> None:
    client = sotw({ENDPOINT: {"a": "1"}, SECRET: {"s": "1"}})
    client.say(ENDPOINT)
    client.say(SECRET)
    assert client.silent()


def test_point_30_a_replacement_is_sent_before_the_removal() -> None:
    client = sotw({CLUSTER: {"old": "1"}, ENDPOINT: {"old": "1", "new": "1"}, ROUTE: {"r": "old"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.say(ENDPOINT, ("old",))
    client.ack(client.heard(), ("old",))
    client.say(ROUTE, ("r",))
    client.ack(client.heard(), ("r",))
    client.publish({CLUSTER: {"new": "1"}, ENDPOINT: {"new": "1"}, ROUTE: {"r": "new"}})
    clusters = client.heard()
    assert names_of(clusters) == {"old": "1", "new": "1"}
    client.ack(clusters)
    routes = client.heard()
    assert names_of(routes) == {"r": "new"}
    assert client.silent()
    client.ack(routes, ("r",))
    last = client.heard()
    assert (last.type_url, names_of(last)) == (CLUSTER, {"new": "1"})
    assert last.version == (client.view.of(CLUSTER).version if client.view else "")
    client.ack(last)
    assert client.silent()


def test_point_31_unchanged_endpoints_follow_their_changed_cluster() -> None:
    client = sotw({CLUSTER: {"a": "1", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.say(ENDPOINT, ("a", "b"))
    first = client.heard()
    client.ack(first, ("a", "b"))
    client.publish({CLUSTER: {"a": "2", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}})
    assert client.heard().type_url == CLUSTER
    # The cluster isn't accepted before its endpoints have come.
    endpoints = client.heard()
    assert (endpoints.type_url, names_of(endpoints)) == (ENDPOINT, {"a": "1"})
    # Envoy's own request crosses it: the names and nonce it had before.
    client.ack(first, ("a", "b"))
    assert client.silent()
    client.ack(endpoints, ("a", "b"))
    assert client.silent()


def test_point_31_a_repeated_request_under_the_answered_nonce_is_answered() -> None:
    client = sotw({SECRET: {"s": "1"}})
    client.say(SECRET, ("s",))
    first = client.heard()
    client.ack(first, ("s",))
    assert client.silent()
    client.ack(first, ("s",))
    assert names_of(client.heard()) == {"s": "1"}


def test_point_32_endpoints_never_wait_for_the_acceptance_of_clusters() -> None:
    client = sotw({CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}})
    client.say(CLUSTER)
    assert client.heard().type_url == CLUSTER
    client.say(ENDPOINT, ("a",))
    assert client.heard().type_url == ENDPOINT


def test_point_33_endpoints_of_an_unknown_cluster_are_answered_empty() -> None:
    client = sotw({CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a", "gone"), version="old")
    answer = client.heard()
    assert set(names_of(answer)) == {"a", "gone"}
    client.ack(answer, ("a", "gone"))
    assert client.silent()
    client.publish({CLUSTER: {"a": "1", "gone": "1"}, ENDPOINT: {"a": "1", "gone": "1"}})
    assert names_of(client.heard()) == {"gone": "1"}


def test_point_33_endpoints_that_a_known_cluster_lacks_are_awaited() -> None:
    client = sotw({CLUSTER: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    assert client.silent()


def test_point_33_endpoints_are_not_emptied_until_the_new_routes_are_acked() -> None:
    client = sotw({CLUSTER: {"new": "1"}, ROUTE: {"r": "new"}})
    client.say(ROUTE, ("r",), version="old")
    client.say(ENDPOINT, ("gone",), version="old")
    routes = client.heard()
    assert routes.type_url == ROUTE
    assert client.silent()
    client.ack(routes, ("r",))
    assert set(names_of(client.heard())) == {"gone"}


def test_point_32_a_cluster_that_warms_while_it_is_withdrawn_blocks_nothing() -> None:
    client = sotw({CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}, ROUTE: {"r": "a"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.say(ENDPOINT, ("a",))
    endpoints = client.heard()
    client.say(ROUTE, ("r",))
    client.ack(client.heard(), ("r",))
    client.publish({CLUSTER: {"a": "1", "b": "1"}, ENDPOINT: {"a": "1", "b": "1"}, ROUTE: {"r": "a"}})
    clusters = client.heard()
    # b is gone, and c has come, before the client has asked for b's endpoints; b must not stay warming.
    client.publish({CLUSTER: {"a": "1", "c": "1"}, ENDPOINT: {"a": "1", "c": "1"}, ROUTE: {"r": "c"}})
    client.ack(endpoints, ("a", "b"))
    answer = client.heard()
    assert (answer.type_url, set(names_of(answer))) == (ENDPOINT, {"b"})
    client.ack(clusters)
    assert set(names_of(client.heard())) == {"a", "b", "c"}


def test_point_39_only_resources_named_in_a_nack_keep_their_old_version() -> None:
    client = Dialogue(Variant.SOTW, {CLUSTER: {"good": "1", "bad": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"good": "2", "bad": "2", "worse": "2"}})
    client.refuse(client.heard(), "Error adding/updating cluster(s) bad: no, worse: no")
    again = client.heard()
    assert names_of(again) == {"good": "2", "bad": "1"}
    client.ack(again)
    assert client.silent()
    assert client.subscription(CLUSTER).unresolved_nack is not None
    client.publish({CLUSTER: {"good": "3", "bad": "2"}})
    later = client.heard()
    assert names_of(later) == {"good": "3", "bad": "1"}
    client.ack(later)
    client.publish({CLUSTER: {"good": "3", "bad": "3"}})
    mended = client.heard()
    assert names_of(mended) == {"good": "3", "bad": "3"}
    client.ack(mended)
    assert client.subscription(CLUSTER).unresolved_nack is None
    assert client.silent()


def test_point_39_removing_a_resource_that_was_never_acked_resolves_its_nack() -> None:
    client = Dialogue(Variant.SOTW, {CLUSTER: {"good": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"good": "1", "bad": "1"}})
    client.refuse(client.heard(), "cluster bad: no")
    assert client.silent(), "it holds all but that"
    client.publish({CLUSTER: {"good": "1"}})
    assert client.silent()
    assert client.subscription(CLUSTER).unresolved_nack is None


def test_point_39_removals_in_a_nacked_response_still_apply() -> None:
    client = sotw({CLUSTER: {"a": "1", "b": "1"}})
    client.say(CLUSTER)
    client.ack(client.heard())
    client.publish({CLUSTER: {"bad": "1"}})
    client.refuse(client.heard(), "cluster bad: no")
    assert client.heard().resources == ()
