# SPDX-License-Identifier: Apache-2.0
"""Resource names and wildcards for each kind of client (points 20 and 37), and their status rows."""

import pytest

from gtm.xds.protocol.messages import NodeInfo
from gtm.xds.protocol.subscription import ClientImplementation, Variant
from gtm.xds.resource import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET
from gtm.xds.server.config_dump import (
    ABSENT,
    ERROR,
    NOT_SENT,
    STALE,
    SYNCED,
    DumpedResource,
    XdsResourceSyncStatus,
    describe_difference,
    parse_config_dump,
    resource_statuses,
)
from tests.integration.xds_engine.config import endpoints
from tests.unit.xds.protocol.dialogue import Dialogue, names_of

both = pytest.mark.parametrize("variant", list(Variant))


@pytest.mark.parametrize(
    ("user_agent", "dialect"),
    [
        ("envoy", ClientImplementation.ENVOY),
        ("gRPC C-core linux", ClientImplementation.GRPC),
        ("gRPC Go", ClientImplementation.GRPC),
        ("gRPC Java", ClientImplementation.GRPC),
        ("gRPC Node Pure JS", ClientImplementation.GRPC),
        ("", ClientImplementation.OTHER),
    ],
)
def test_point_20_the_user_agent_identifies_the_client_implementation(
    user_agent: str, dialect: ClientImplementation
) -> None:
    assert NodeInfo(id="n", user_agent=user_agent).client_kind is dialect


@both
@pytest.mark.parametrize("type_url", [CLUSTER, LISTENER, ROUTE, ENDPOINT, SECRET])
@pytest.mark.parametrize("dialect", list(ClientImplementation))
def test_points_17_and_20_an_empty_name_list_is_a_wildcard_depending_on_client_and_type(
    variant: Variant, type_url: str, dialect: ClientImplementation
) -> None:
    client = Dialogue(variant, {type_url: {"a": "1"}}, dialect)
    client.say(type_url)
    expected = {
        ClientImplementation.ENVOY: type_url in {CLUSTER, LISTENER},
        ClientImplementation.GRPC: False,
        ClientImplementation.OTHER: True,
    }[dialect]
    answer = client.hear()
    assert (answer is not None and names_of(answer) == {"a": "1"}) is expected
    if answer is None:
        client.say(type_url, ("*",))
        assert names_of(client.heard()) == {"a": "1"}, "by name it gets it all the same"


@pytest.mark.parametrize(
    ("dialect", "version", "answered"),
    [
        (ClientImplementation.ENVOY, "", True),
        (ClientImplementation.OTHER, "old", True),
        (ClientImplementation.OTHER, "", False),
        (ClientImplementation.GRPC, "", False),
    ],
)
def test_point_14_only_clients_that_would_wait_get_a_response_for_a_removed_cluster(
    dialect: ClientImplementation, version: str, answered: bool
) -> None:
    client = Dialogue(Variant.SOTW, {CLUSTER: {}}, dialect)
    client.say(ENDPOINT, ("gone",), version=version)
    if (empty := client.hear()) is not None:
        client.ack(empty, ("gone",))
    assert (empty is not None) is answered
    client.publish({ENDPOINT: {"gone": "1"}})
    assert names_of(client.heard()) == {"gone": "1"}


@both
def test_point_37_names_are_opaque(variant: Variant) -> None:
    names = (
        "xdstp://authority/envoy.config.route.v3.RouteConfiguration/a/b?x=1",
        "xdstp:///envoy.config.route.v3.RouteConfiguration/*",
        "outbound_.80_.v1_.web.shop",
        "name with spaces, ünïcode and *",
    )
    client = Dialogue(variant, {ROUTE: dict.fromkeys([*names, "another"], "1")})
    client.say(ROUTE, names)
    assert names_of(client.heard()) == dict.fromkeys(names, "1")


def states(client: Dialogue) -> dict[str, str]:
    return {row.name: row.sync_state for row in resource_statuses(client.state, client.view)}


@both
def test_status_rows_follow_a_resource_from_request_to_ack_to_nack(variant: Variant) -> None:
    client = Dialogue(variant, {ROUTE: {"a": "1"}})
    client.say(ROUTE, ("a", "b"))
    assert states(client) == {"a": NOT_SENT, "b": ABSENT}
    response = client.heard()
    assert states(client) == {"a": STALE, "b": ABSENT}
    client.ack(response, ("a", "b") if variant is Variant.SOTW else ())
    assert states(client) == {"a": SYNCED, "b": ABSENT}
    client.publish({ROUTE: {"a": "2"}})
    assert states(client)["a"] == STALE
    client.nack(client.heard(), ("a", "b") if variant is Variant.SOTW else ())
    (row, _) = resource_statuses(client.state, client.view)
    assert (row.sync_state, row.sent_version, row.latest_version, row.nack_message) == (
        ERROR,
        "2",
        "2",
        "refused",
    )


def test_status_rows_omit_the_body_of_a_secret() -> None:
    client = Dialogue(Variant.DELTA, {SECRET: {"key": "1"}, ROUTE: {"r": "1"}})
    for kind, name in ((SECRET, "key"), (ROUTE, "r")):
        client.say(kind, (name,))
        client.ack(client.heard())
    assert {row.name: row.sent_body for row in resource_statuses(client.state, client.view)} == {
        "key": None,
        "r": b"1",
    }


def row(
    kind: str = CLUSTER, *, state: str = SYNCED, wanted: str = "2", body: bytes = b""
) -> XdsResourceSyncStatus:
    return XdsResourceSyncStatus(
        type_url=kind, name="x", sync_state=state, sent_version=wanted, latest_version=wanted, sent_body=body
    )


@pytest.mark.parametrize(
    ("sent", "held", "words"),
    [
        (row(), DumpedResource(version="2"), ""),
        (row(wanted="2.1"), DumpedResource(version="2"), ""),
        (row(), DumpedResource(version="1"), "has version 1, expected 2"),
        (row(), DumpedResource(version="2", warming=True), "is warming: it waits for endpoints or secrets"),
        (row(), None, "is missing"),
        (row(wanted="", state=ABSENT), None, ""),
        (row(wanted=""), DumpedResource(version="1"), "should have been removed"),
        (
            row(ENDPOINT, body=endpoints("x", 1, 2).body),
            DumpedResource(priority_address_pairs=frozenset({(0, "127.0.0.1:2"), (0, "127.0.0.1:3")})),
            "lacks 127.0.0.1:1, has unexpected endpoint 127.0.0.1:3",
        ),
    ],
)
def test_a_difference_from_the_config_dump_is_described(
    sent: XdsResourceSyncStatus, held: DumpedResource | None, words: str
) -> None:
    assert describe_difference(sent, held) == words


def test_an_envoys_dump_is_read() -> None:
    dump = {
        "configs": [
            {
                "dynamic_active_clusters": [{"version_info": "1", "cluster": {"name": "c"}}],
                "dynamic_warming_clusters": [
                    {"version_info": "2", "cluster": {"name": "c"}},
                    {"version_info": "2", "cluster": {"name": "d"}},
                ],
            },
            {"dynamic_listeners": [{"name": "l", "warming_state": {"version_info": "3"}}]},
            {"dynamic_route_configs": [{"version_info": "4", "route_config": {"name": "r"}}]},
            {"dynamic_active_secrets": [{"name": "s", "version_info": "5"}]},
        ]
    }
    assert parse_config_dump(dump) == {
        (CLUSTER, "c"): DumpedResource(version="1"),
        (CLUSTER, "d"): DumpedResource(version="2", warming=True),
        (LISTENER, "l"): DumpedResource(version="3", warming=True),
        (ROUTE, "r"): DumpedResource(version="4"),
        (SECRET, "s"): DumpedResource(version="5"),
    }
