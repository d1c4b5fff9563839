# SPDX-License-Identifier: Apache-2.0
"""NACK recovery: which resource is blamed, and which configuration replaces the rejected one."""

import re
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gtm.model.document import Document
from gtm.xds.nack.recovery import NackRecoveryState, blamed_documents, record_acks_and_nacks, revert_rejected
from gtm.xds.phased_updates.route_tables import parse_route_config
from gtm.xds.protocol.client_status import ClientStatus, ResourceVersions
from gtm.xds.protocol.subscription import XdsNack
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE, Resource, XdsSnapshot
from gtm.xds.server.config_dump import ERROR, SYNCED, XdsResourceSyncStatus, mark_rejected_statuses
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import build_snapshot
from gtm_agent.gateways.replica_set import GatewayReplicas
from tests.support.gateway_world import Fleet, service_document
from tests.unit.xds.patched import LIMIT, LISTENS, LUA, SERVICE, SIDES, envoy_filter, patch

WHOLE = dict.fromkeys((CLUSTER, LISTENER, ROUTE), "1")
SLOW = {"route": {"timeout": "3s"}}


def snapshot(fleet: Fleet, *documents: Document) -> XdsSnapshot:
    return build_snapshot(replace(fleet, policies=documents).world(), fleet.plan(), "eu")


def refusal(found: XdsSnapshot, kind: str, name: str) -> dict[str, XdsNack]:
    return {
        kind: XdsNack(message="no", version="", rejected_version_by_name={name: found.of(kind)[name].version})
    }


def hear(
    memory: NackRecoveryState, published: XdsSnapshot, whole: dict[str, str], nacks: dict[str, XdsNack]
) -> NackRecoveryState:
    """From a gateway that has some version of everything."""
    held = {kind: dict.fromkeys(named, "0") for kind, named in published.resources.items()}
    return record_acks_and_nacks(
        memory,
        published,
        ClientStatus(connected=True, acked_by_type=held, synced_version_by_type=whole, nacks_by_type=nacks),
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
def test_the_last_accepted_version_is_served_until_the_content_changes(
    fleet: Fleet, kind: str, name: str, change: dict[str, object]
) -> None:
    plain, bad = snapshot(fleet), snapshot(fleet, envoy_filter(change))
    memory = hear(NackRecoveryState(), plain, WHOLE, {})
    memory = hear(memory, bad, without(kind), refusal(bad, kind, name))
    assert tuple(blamed_documents(memory, kind)) == ("EnvoyFilter/istio-system/one",)
    sent, memory = revert_rejected(bad, memory)
    assert sent.of(kind)[name] == plain.of(kind)[name]
    others = {other: found for other, found in sent.of(kind).items() if other != name}
    assert others == {other: found for other, found in bad.of(kind).items() if other != name}
    # The gateway has nothing to complain of now; the document still isn't in force.
    memory = hear(memory, sent, WHOLE, {})
    assert revert_rejected(bad, memory)[0].of(kind)[name] == plain.of(kind)[name]
    mended, memory = revert_rejected(plain, memory)
    assert mended is not bad
    assert memory.blamed_parts == {}


def test_routes_of_other_services_go_on_beside_refused_ones(fleet: Fleet) -> None:
    web = {"routeConfiguration": {"vhost": {"name": "shop/web"}}}
    document = envoy_filter(patch("HTTP_ROUTE", "MERGE", SLOW, **web))
    plain, bad = snapshot(fleet), snapshot(fleet, document)
    memory = hear(
        hear(NackRecoveryState(), plain, WHOLE, {}), bad, without(ROUTE), refusal(bad, ROUTE, "egress")
    )
    more = replace(fleet, services=(*fleet.services, service_document("shop/new")))
    later = snapshot(more, document)
    sent = parse_route_config(revert_rejected(later, memory)[0].of(ROUTE)["egress"]).hosts
    wanted, before = (parse_route_config(found.of(ROUTE)["egress"]).hosts for found in (later, plain))
    assert sent == {**wanted, "shop/web": before["shop/web"]}


def test_the_document_that_is_new_is_blamed_and_none_where_no_patch_is(fleet: Fleet) -> None:
    one = envoy_filter(patch("LISTENER", "MERGE", LIMIT))
    two = envoy_filter(patch("LISTENER", "MERGE", {"tcp_backlog_size": 9}), name="two")
    good, bad = snapshot(fleet, one), snapshot(fleet, one, two)
    memory = hear(NackRecoveryState(), good, WHOLE, {})
    blamed = hear(memory, bad, without(LISTENER), refusal(bad, LISTENER, "public"))
    assert tuple(blamed_documents(blamed, LISTENER)) == ("EnvoyFilter/istio-system/two",)
    changed = snapshot(fleet, envoy_filter(patch("LISTENER", "MERGE", {"tcp_backlog_size": 9})))
    blamed = hear(memory, changed, without(LISTENER), refusal(changed, LISTENER, "public"))
    assert tuple(blamed_documents(blamed, LISTENER)) == ("EnvoyFilter/istio-system/one",)
    plain = snapshot(fleet)
    assert hear(NackRecoveryState(), plain, {}, refusal(plain, LISTENER, "public")).blamed_parts == {}


def test_a_gateway_keeps_its_unknown_routes_where_a_patch_of_all_is_refused(fleet: Fleet) -> None:
    bad = snapshot(fleet, envoy_filter(patch("HTTP_ROUTE", "MERGE", SLOW)))
    memory = hear(NackRecoveryState(), bad, {}, refusal(bad, ROUTE, "egress"))
    assert tuple(blamed_documents(memory, ROUTE)) == ("EnvoyFilter/istio-system/one",)
    assert revert_rejected(bad, memory)[0].resources == bad.resources


async def test_a_reverted_resource_is_shown_with_the_nack_message(fleet: Fleet) -> None:
    plain, bad = snapshot(fleet), snapshot(fleet, envoy_filter(patch("LISTENER", "MERGE", LIMIT)))
    board = SnapshotCache()
    gateway = GatewayReplicas("gw", board, lambda: None)
    gateway.set_target(plain)
    gateway.record_status("gw", ClientStatus(connected=True, synced_version_by_type=WHOLE))
    gateway.set_target(bad)
    nacks = refusal(bad, LISTENER, "public")
    gateway.record_status(
        "gw", ClientStatus(connected=True, synced_version_by_type=without(LISTENER), nacks_by_type=nacks)
    )
    sent = board.get("gw")
    assert sent is not None
    assert sent.of(LISTENER)["public"] == plain.of(LISTENER)["public"]
    rows = [
        XdsResourceSyncStatus(type_url=LISTENER, name=name, sync_state=SYNCED)
        for name in ("egress", "public")
    ]
    shown = mark_rejected_statuses(rows, gateway.rejected_resources("gw"))
    assert [(row.sync_state, row.nack_message) for row in shown] == [(SYNCED, ""), (ERROR, "no")]
    gateway.close()


def script(name: str, text: str, namespace: str = "shop") -> Document:
    brought = patch(
        "HTTP_FILTER", "INSERT_FIRST", {"name": "lua", "typed_config": {**LUA, "inline_code": text}}
    )
    return envoy_filter(brought, name=name, namespace=namespace)


def header(name: str, text: str, namespace: str) -> Document:
    value = {"response_headers_to_add": [{"header": {"key": "x", "value": text}}]}
    return envoy_filter(patch("VIRTUAL_HOST", "MERGE", value), name=name, namespace=namespace)


class Gateway:
    """Refuses each listener and route configuration in which `broken` stands; `taken` are all others."""

    def __init__(self) -> None:
        self.memory = NackRecoveryState()
        self.held: dict[str, dict[str, Resource]] = {LISTENER: {}, ROUTE: {}}
        self.taken: list[Resource] = []

    def settle(self, target: XdsSnapshot) -> None:
        last = None
        for _ in range(40):
            sent, self.memory = revert_rejected(target, self.memory)
            if sent == last:
                return
            last = sent
            for kind in self.held:
                self._answer(sent, kind)
        raise AssertionError("the trials don't end")

    def _answer(self, sent: XdsSnapshot, kind: str) -> None:
        sound = {name: one for name, one in sent.of(kind).items() if b"broken" not in one.body}
        self.held[kind] |= sound
        self.taken += sound.values()
        status = ClientStatus(connected=True, acked_by_type={kind: ResourceVersions(self.held[kind])})
        told = [
            replace(status, nacks_by_type=refusal(sent, kind, name))
            for name in sent.of(kind)
            if name not in sound
        ]
        for each in told or [replace(status, synced_version_by_type={kind: "1"})]:
            self.memory = record_acks_and_nacks(self.memory, sent, each)


SCRIPTS = st.dictionaries(st.sampled_from("abcd"), st.sampled_from(["one", "two", "broken", "broken too"]))
WITH_FLEET = settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])


@WITH_FLEET
@given(steps=st.lists(SCRIPTS, min_size=1, max_size=3), for_all=st.sets(st.sampled_from("abcd")))
def test_each_document_has_its_last_sound_script_and_only_broken_ones_are_blamed(
    fleet: Fleet, steps: list[dict[str, str]], for_all: set[str]
) -> None:
    gateway, sound = Gateway(), dict[str, str]()
    homes = {name: "istio-system" if name in for_all else "shop" for name in "abcd"}
    if for_all:
        gateway.settle(snapshot(fleet))
    for written in steps:
        broken = {
            name: f"EnvoyFilter/{homes[name]}/{name}" for name, text in written.items() if "broken" in text
        }
        sound = {
            name: sound.get(name, "") if name in broken else f"{name}: {text}"
            for name, text in written.items()
        }
        documents = [script(name, f"{name}: {text}", homes[name]) for name, text in written.items()]
        gateway.settle(snapshot(fleet, *documents))
        assert set(blamed_documents(gateway.memory, LISTENER)) == set(broken.values())
        for side in SIDES:
            found = re.findall(rb"[abcd]: (?:one|two)", gateway.held[LISTENER][side].body)
            assert set(found) == {text.encode() for text in sound.values() if text}


@WITH_FLEET
@given(broken=st.sets(st.sampled_from("abcd")), kind=st.sampled_from([LISTENER, ROUTE]))
def test_no_sound_service_is_closed_for_a_moment_when_all_is_forgotten(
    fleet: Fleet, broken: set[str], kind: str
) -> None:
    services = tuple(service_document(f"{name}/web", [f"{name}.example.com"]) for name in "abcd")
    gateway, write = Gateway(), script if kind == LISTENER else header
    fleet = replace(fleet, services=services)
    gateway.settle(snapshot(fleet, *(write("own", "one", name) for name in "abcd")))
    gateway.memory, gateway.taken = NackRecoveryState(), []
    texts = {name: "broken" if name in broken else f"{name}: two" for name in "abcd"}
    gateway.settle(snapshot(fleet, *(write("own", text, name) for name, text in texts.items())))
    assert set(blamed_documents(gateway.memory, kind)) == {f"EnvoyFilter/{name}/own" for name in broken}
    taken = [one.body for one in gateway.taken if (one.type_url, one.name) == (kind, "public")]
    assert taken
    assert all(texts[name].encode() in body for body in taken for name in texts.keys() - broken)


def test_a_listener_that_stays_refused_holds_up_no_trial_of_another(fleet: Fleet) -> None:
    brought = envoy_filter(patch("LISTENER", "ADD", {**LISTENS, "name": "broken"}))
    gateway = Gateway()
    gateway.settle(snapshot(fleet, brought))
    gateway.settle(snapshot(fleet, brought, script("a", "broken"), script("b", "sound")))
    assert b"sound" in gateway.held[LISTENER]["public"].body


def test_refused_routes_in_which_no_patch_is_cost_their_service_alone(fleet: Fleet) -> None:
    gateway = Gateway()
    gateway.settle(snapshot(fleet))
    more = (*fleet.services, service_document("shop/broken"), service_document("shop/new"))
    gateway.settle(snapshot(replace(fleet, services=more)))
    assert set(parse_route_config(gateway.held[ROUTE]["egress"]).hosts) == {
        "shop/cart",
        "shop/new",
        "shop/web",
    }
    assert tuple(blamed_documents(gateway.memory, ROUTE)) == ("GlobalService/shop/broken",)


def test_a_patch_that_is_refused_for_all_of_many_services_is_not_tried_for_each(fleet: Fleet) -> None:
    fleet = replace(fleet, services=tuple(service_document(f"shop/s{number}") for number in range(64)))
    gateway = Gateway()
    gateway.settle(snapshot(fleet))
    gateway.settle(snapshot(fleet, header("own", "broken", "istio-system")))
    assert len(parse_route_config(gateway.held[ROUTE]["egress"]).hosts) == 64
