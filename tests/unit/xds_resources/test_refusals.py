# SPDX-License-Identifier: Apache-2.0
"""What a gateway refused, whom it is laid to, and what it is given instead."""

from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gtm.model.document import Document
from gtm.xds.board import SnapshotBoard
from gtm.xds.inspection import ERROR, SYNCED, Row, with_refused
from gtm.xds.refusals import Memory, blamed_documents, remember, stand_in
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, XdsSnapshot
from gtm.xds.snapshot import build_snapshot
from gtm.xds.status import ClientStatus
from gtm.xds.subscription import Refusal
from gtm.xds.tables import read_table
from gtm_agent.replicas import GatewayReplicas
from tests.support.gateway_world import Fleet, service_document
from tests.unit.xds_resources.patched import LIMIT, SERVICE, envoy_filter, patch

WHOLE = dict.fromkeys((CLUSTER, LISTENER, ROUTE), "1")
SLOW = {"route": {"timeout": "3s"}}


def snapshot(fleet: Fleet, *documents: Document) -> XdsSnapshot:
    return build_snapshot(replace(fleet, policies=documents).world(), fleet.plan(), "eu")


def refusal(found: XdsSnapshot, kind: str, name: str) -> dict[str, Refusal]:
    return {kind: Refusal(message="no", version="", resources={name: found.of(kind)[name].version})}


def hear(memory: Memory, published: XdsSnapshot, whole: dict[str, str], nacks: dict[str, Refusal]) -> Memory:
    """From a gateway that has some version of everything."""
    held = {kind: dict.fromkeys(named, "0") for kind, named in published.resources.items()}
    return remember(
        memory, published, ClientStatus(connected=True, acknowledged=held, versions=whole, nacks=nacks)
    )


def without(kind: str) -> dict[str, str]:
    return {each: version for each, version in WHOLE.items() if each != kind}


@pytest.mark.parametrize(
    ("kind", "name", "change"),
    [
        (LISTENER, "public", patch("LISTENER", "MERGE", LIMIT)),
        (CLUSTER, "shop/cart|egress", patch("CLUSTER", "MERGE", LIMIT, **SERVICE)),
    ],
)
def test_what_was_accepted_before_stands_in_until_the_content_changes(
    fleet: Fleet, kind: str, name: str, change: dict[str, object]
) -> None:
    plain, bad = snapshot(fleet), snapshot(fleet, envoy_filter(change))
    memory = hear(Memory(), plain, WHOLE, {})
    memory = hear(memory, bad, without(kind), refusal(bad, kind, name))
    assert blamed_documents(memory, kind) == ("EnvoyFilter/istio-system/one",)
    sent, memory = stand_in(bad, memory)
    assert sent.of(kind)[name] is plain.of(kind)[name]
    others = {other: found for other, found in sent.of(kind).items() if other != name}
    assert others == {other: found for other, found in bad.of(kind).items() if other != name}
    # The gateway has nothing to complain of now; the document still isn't in force.
    memory = hear(memory, sent, WHOLE, {})
    assert stand_in(bad, memory)[0].of(kind)[name] is plain.of(kind)[name]
    mended, memory = stand_in(plain, memory)
    assert mended is not bad
    assert memory.blamed == {}


def test_routes_of_other_services_go_on_beside_refused_ones(fleet: Fleet) -> None:
    web = {"routeConfiguration": {"vhost": {"name": "shop/web"}}}
    document = envoy_filter(patch("HTTP_ROUTE", "MERGE", SLOW, **web))
    plain, bad = snapshot(fleet), snapshot(fleet, document)
    memory = hear(hear(Memory(), plain, WHOLE, {}), bad, without(ROUTE), refusal(bad, ROUTE, "egress"))
    more = replace(fleet, services=(*fleet.services, service_document("shop/new")))
    later = snapshot(more, document)
    sent = read_table(stand_in(later, memory)[0].of(ROUTE)["egress"]).hosts
    wanted, before = (read_table(found.of(ROUTE)["egress"]).hosts for found in (later, plain))
    assert sent == {**wanted, "shop/web": before["shop/web"]}


def test_the_document_that_is_new_is_blamed_and_none_where_no_patch_is(fleet: Fleet) -> None:
    one = envoy_filter(patch("LISTENER", "MERGE", LIMIT))
    two = envoy_filter(patch("LISTENER", "MERGE", {"tcp_backlog_size": 9}), name="two")
    good, bad = snapshot(fleet, one), snapshot(fleet, one, two)
    memory = hear(Memory(), good, WHOLE, {})
    blamed = hear(memory, bad, without(LISTENER), refusal(bad, LISTENER, "public"))
    assert blamed_documents(blamed, LISTENER) == ("EnvoyFilter/istio-system/two",)
    changed = snapshot(fleet, envoy_filter(patch("LISTENER", "MERGE", {"tcp_backlog_size": 9})))
    blamed = hear(memory, changed, without(LISTENER), refusal(changed, LISTENER, "public"))
    assert blamed_documents(blamed, LISTENER) == ("EnvoyFilter/istio-system/one",)
    plain = snapshot(fleet)
    assert hear(Memory(), plain, {}, refusal(plain, LISTENER, "public")).blamed == {}


def test_a_gateway_whose_routes_are_unknown_is_left_to_keep_them(fleet: Fleet) -> None:
    bad = snapshot(fleet, envoy_filter(patch("HTTP_ROUTE", "MERGE", SLOW)))
    memory = hear(Memory(), bad, {}, refusal(bad, ROUTE, "egress"))
    assert blamed_documents(memory, ROUTE) == ("EnvoyFilter/istio-system/one",)
    assert stand_in(bad, memory)[0].resources == bad.resources


async def test_what_something_else_stands_in_for_is_shown_with_the_gateways_words(fleet: Fleet) -> None:
    plain, bad = snapshot(fleet), snapshot(fleet, envoy_filter(patch("LISTENER", "MERGE", LIMIT)))
    board = SnapshotBoard()
    gateway = GatewayReplicas("gw", board, lambda: None)
    gateway.set_target(plain)
    gateway.take_status("gw", ClientStatus(connected=True, versions=WHOLE))
    gateway.set_target(bad)
    nacks = refusal(bad, LISTENER, "public")
    gateway.take_status("gw", ClientStatus(connected=True, versions=without(LISTENER), nacks=nacks))
    sent = board.get("gw")
    assert sent is not None
    assert sent.of(LISTENER)["public"] is plain.of(LISTENER)["public"]
    rows = [Row(type_url=LISTENER, name=name, state=SYNCED) for name in ("egress", "public")]
    shown = with_refused(rows, gateway.refused("gw"))
    assert [(row.state, row.error) for row in shown] == [(SYNCED, ""), (ERROR, "no")]
    gateway.close()


def script(name: str, text: str) -> Document:
    config = {"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua", "inline_code": text}
    brought = patch("HTTP_FILTER", "INSERT_FIRST", {"name": "lua", "typed_config": config})
    return envoy_filter(brought, name=name, namespace="shop")


def settled(target: XdsSnapshot, memory: Memory) -> tuple[XdsSnapshot, Memory]:
    """What a gateway comes to hold that refuses every listener with a broken script."""
    last = None
    for _ in range(20):
        sent, memory = stand_in(target, memory)
        if sent == last:
            return sent, memory
        refused = {name: one.version for name, one in sent.of(LISTENER).items() if b"broken" in one.body}
        nacks = {LISTENER: Refusal(message="no", version="", resources=refused)} if refused else {}
        status = ClientStatus(connected=True, versions=without(LISTENER) if refused else WHOLE, nacks=nacks)
        last, memory = sent, remember(memory, sent, status)
    raise AssertionError("the trials don't end")


SCRIPTS = st.dictionaries(st.sampled_from("abcd"), st.sampled_from(["one", "two", "broken", "broken too"]))


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(steps=st.lists(SCRIPTS, min_size=1, max_size=3))
def test_each_document_has_its_last_sound_script_and_only_broken_ones_are_blamed(
    fleet: Fleet, steps: list[dict[str, str]]
) -> None:
    memory, sound = Memory(), dict[str, str]()
    for written in steps:
        broken = sorted(name for name, text in written.items() if "broken" in text)
        sound = {
            name: sound.get(name, "") if name in broken else f"{name}: {text}"
            for name, text in written.items()
        }
        target = snapshot(fleet, *(script(name, f"{name}: {text}") for name, text in written.items()))
        held, memory = settled(target, memory)
        assert blamed_documents(memory, LISTENER) == tuple(f"EnvoyFilter/shop/{name}" for name in broken)
        for listener in held.of(LISTENER).values():
            assert b"broken" not in listener.body
            assert all(text.encode() in listener.body for text in sound.values())
