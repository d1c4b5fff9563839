# SPDX-License-Identifier: Apache-2.0
"""The xDS stream state machine against simple model clients, with messages in any order.

A client ends up with exactly the resources that it subscribed to, receives no update twice, and never has a
route to a missing cluster.
"""

from collections import deque
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.xds.protocol.subscription import ClientImplementation, Variant, XdsResponse
from gtm.xds.resource import CLUSTER, ENDPOINT, ROUTE
from tests.support.effort import tries
from tests.support.xds_model import BAD, ClientModel
from tests.unit.xds.protocol.dialogue import Dialogue, names_of, names_of_versions

NAMES = ("a", "b", "c")
LIMIT = 80

variants = st.sampled_from(list(Variant))
contents = st.dictionaries(st.sampled_from(NAMES), st.sampled_from(("1", "2", BAD)))


class Client:
    """A client that reads and acknowledges responses at arbitrary times."""

    def __init__(self, talk: Dialogue, type_url: str) -> None:
        self.talk = talk
        self.model = ClientModel(talk.variant, type_url, talk.dialect)
        self._unread: deque[XdsResponse] = deque()

    def open(self, names: frozenset[str]) -> None:
        self.talk.send(self.model.open(names))

    def reconnect(self) -> None:
        self._unread.clear()
        self.talk.reconnect()
        self.talk.send(self.model.reopen())

    def want(self, names: frozenset[str]) -> None:
        self.talk.send(self.model.want(names))

    def ask_again(self, name: str) -> None:
        self.talk.send(self.model.ask_again(name))

    def listen(self) -> bool:
        """Whether the server had anything to send."""
        response = self.talk.hear()
        if response is None:
            return False
        assert len(set(response.names)) == len(response.names), "a name stands twice in one response"
        self._unread.append(response)
        return True

    def read(self) -> bool:
        """Whether there was a response to take in and answer."""
        if not self._unread:
            return False
        response = self._unread.popleft()
        versions = names_of(response)
        self.talk.send(self.model.take(response.nonce, response.version, versions, response.removed))
        return True


subscriptions = st.frozensets(st.sampled_from((*NAMES, "*")))
operations = st.lists(
    st.one_of(
        st.tuples(st.just("publish"), contents),
        st.tuples(st.just("want"), subscriptions),
        st.tuples(st.just("ask_again"), st.sampled_from(NAMES)),
        st.tuples(st.sampled_from(("listen", "listen", "read", "hurry", "wait_in_vain", "reconnect"))),
    ),
    max_size=30,
)


@settings(max_examples=tries(400), deadline=None)
@given(
    variants,
    st.sampled_from(list(ClientImplementation)),
    st.sampled_from([CLUSTER, ROUTE, ENDPOINT]),
    contents,
    subscriptions,
    operations,
)
def test_after_any_message_sequence_a_client_has_exactly_its_subscribed_resources(
    variant: Variant,
    dialect: ClientImplementation,
    type_url: str,
    content: dict[str, str],
    names: frozenset[str],
    steps: list[tuple[Any, ...]],
) -> None:
    talk = Dialogue(variant, {type_url: content}, dialect)
    client = Client(talk, type_url)
    client.open(names)
    for step, *arguments in steps:
        if step == "publish":
            (content,) = arguments
            talk.publish({type_url: content})
        elif step in {"hurry", "wait_in_vain"}:
            getattr(talk, step)(type_url)
        else:
            getattr(client, step)(*arguments)
    for _ in range(LIMIT):
        if not client.listen() and not client.read():
            break
    else:
        raise AssertionError("the dialogue doesn't come to rest")
    held = client.model.versions
    assert client.model.astray(content) == {}, held
    accepted = names_of_versions(talk.subscription(type_url).acked_resources)
    assert {name: version for name, version in accepted.items() if name in held} == held


class Gateway:
    """Behaves as Envoy does: a cluster new or changed warms until its endpoints come, and clusters are
    accepted only when all are warm; routes are used at once.
    """

    def __init__(self, talk: Dialogue) -> None:
        self.talk = talk
        self.clusters: dict[str, str] = {}
        self.warming: set[str] = set()
        self.asked: set[str] = set()
        self.route: str | None = None
        self.owed: dict[str, XdsResponse] = {}
        self.nonces: dict[str, str] = {}
        talk.say(CLUSTER)

    def listen(self) -> bool:
        response = self.talk.hear()
        if response is None:
            return False
        assert response.type_url not in self.owed, "two responses of a type in flight"
        self.owed[response.type_url] = response
        self.nonces[response.type_url] = response.nonce
        getattr(self, {CLUSTER: "_clusters", ENDPOINT: "_endpoints", ROUTE: "_routes"}[response.type_url])(
            response
        )
        assert self.route is None or self.route in self.clusters, (
            "a route leads to a cluster that isn't there"
        )
        return True

    def _clusters(self, response: XdsResponse) -> None:
        news = names_of(response)
        if self.talk.variant is Variant.SOTW:
            for name in set(self.clusters) - set(news):
                del self.clusters[name]
        for name in response.removed:
            self.clusters.pop(name, None)
        self.warming &= set(self.clusters)
        self.warming |= {name for name, version in news.items() if self.clusters.get(name) != version}
        self.clusters.update(news)
        self._ask_for_endpoints()

    def _ask_for_endpoints(self) -> None:
        added, dropped = set(self.clusters) - self.asked, self.asked - set(self.clusters)
        self.asked = set(self.clusters)
        if self.talk.variant is Variant.SOTW:
            # Envoy asks again, with its latest nonce, even where the names are the same. That accepts, too.
            self.owed.pop(ENDPOINT, None)
            self.talk.say(ENDPOINT, tuple(sorted(self.asked)), nonce=self.nonces.get(ENDPOINT, ""))
        elif added or dropped:
            self.talk.say(ENDPOINT, tuple(sorted(added)), unsubscribe=tuple(sorted(dropped)))

    def _endpoints(self, response: XdsResponse) -> None:
        self.warming -= set(names_of(response)) | set(response.removed)

    def _routes(self, response: XdsResponse) -> None:
        for version in names_of(response).values():
            self.route = version

    def accept(self, type_url: str) -> bool:
        response = self.owed.get(type_url)
        if response is None or (type_url == CLUSTER and self.warming):
            return False
        del self.owed[type_url]
        repeated = {CLUSTER: (), ENDPOINT: tuple(sorted(self.asked)), ROUTE: ("r",)}[type_url]
        self.talk.say(type_url, repeated if self.talk.variant is Variant.SOTW else (), nonce=response.nonce)
        if type_url == CLUSTER and ROUTE not in self.talk.state.subscriptions_by_type:
            self.talk.say(ROUTE, ("r",))
        return True


fleets = st.dictionaries(st.sampled_from(NAMES), st.sampled_from("12"), min_size=1).flatmap(
    lambda clusters: st.tuples(st.just(clusters), st.sampled_from(sorted(clusters)))
)
happenings = st.lists(
    st.one_of(
        st.tuples(st.just("publish"), fleets),
        st.tuples(st.just("listen"), st.none()),
        st.tuples(st.just("accept"), st.sampled_from((CLUSTER, ENDPOINT, ROUTE))),
    ),
    max_size=40,
)


def _fleet(clusters: dict[str, str], to: str) -> dict[str, dict[str, str]]:
    return {CLUSTER: clusters, ENDPOINT: dict.fromkeys(clusters, "1"), ROUTE: {"r": to}}


@settings(max_examples=tries(300), deadline=None)
@given(variants, fleets, happenings)
def test_a_gateway_never_routes_to_a_missing_cluster_and_always_finishes_warming(
    variant: Variant, first: tuple[dict[str, str], str], steps: list[tuple[str, object]]
) -> None:
    talk = Dialogue(variant, _fleet(*first))
    gateway = Gateway(talk)
    final = first
    for step, argument in steps:
        if step == "publish":
            final = argument  # type: ignore[assignment]
            talk.publish(_fleet(*final))
        elif step == "listen":
            gateway.listen()
        else:
            gateway.accept(str(argument))
    for _ in range(LIMIT):
        heard = gateway.listen()
        accepted = [gateway.accept(type_url) for type_url in (ENDPOINT, ROUTE, CLUSTER)]
        if not heard and not any(accepted):
            break
    else:
        raise AssertionError("the dialogue doesn't come to rest")
    assert gateway.clusters == final[0]
    assert gateway.route == final[1]
    assert gateway.warming == set()
